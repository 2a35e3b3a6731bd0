"""Rules about plain texts: encodings, normal forms, plurals, and masking secrets."""
