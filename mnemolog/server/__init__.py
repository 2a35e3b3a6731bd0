"""What both runtimes share: the wiring of the use cases, the HTTP server, and the loops that work beside it."""
