"""mnemolog's native routes: commands, audits, erasures and signing keys."""
