"""Start, monitor and stop processes and threads."""
