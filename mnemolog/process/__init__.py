"""Start, watch and end processes and threads."""
