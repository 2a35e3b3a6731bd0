"""Find the messages that repeat a source, for undo, erasure plans and contexts."""
