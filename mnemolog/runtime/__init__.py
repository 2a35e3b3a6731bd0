"""Only the entry point, `cli.py`. Installed hooks and service files start it by this name."""
