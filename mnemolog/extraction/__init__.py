"""Extract memories from sessions and conversations with a language model."""
