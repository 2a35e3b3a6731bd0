"""Workers that turn commands into facts, store both, and run background jobs such as retention."""
