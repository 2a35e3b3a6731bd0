"""Have a language model find memories in what was said. Sessions and conversations share this."""
