"""`mnemolog audit`."""
