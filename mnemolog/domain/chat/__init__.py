"""Interpret stored messages as a chat: speech, turns, tool calls and model API formats."""
