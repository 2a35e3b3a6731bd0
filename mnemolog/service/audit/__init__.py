"""What an auditor may ask: history, past states, reads, changes and erasures."""
