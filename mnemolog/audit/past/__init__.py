"""The past: the history of a stream, and the state at any point in time."""
