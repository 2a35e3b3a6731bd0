"""What stored messages mean in a chat: speech, turns, tool calls, and the forms of model APIs."""
