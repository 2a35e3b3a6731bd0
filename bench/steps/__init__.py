"""Measure how much of real tool calls an agent's prompts retain, compared with a plain message list."""
