"""The ports in memory: quick stand-ins for tests, held to the same contract suite as the real adapters."""
