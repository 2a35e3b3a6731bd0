"""What an agent's prompts keep of real tool calls, beside a plain list of messages."""
