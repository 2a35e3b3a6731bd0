"""The Model Context Protocol tools for an agent's memory of one person, served at `/mcp` and by `mnemolog mcp`."""
