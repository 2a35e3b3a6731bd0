"""The sequencer, which decides commands and writes the resulting facts. Each partition has a single writer."""
