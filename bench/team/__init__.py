"""Run every route, command and MCP tool on one team's data, and check the memory of each process (Linux)."""
