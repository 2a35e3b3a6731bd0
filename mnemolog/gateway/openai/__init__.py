"""The chat route: OpenAI's chat completions, forwarded to the operator's model with the memory's context."""
