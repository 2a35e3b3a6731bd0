"""Code that both runtimes share: the wiring of the use cases, the HTTP server, and the background loops."""
