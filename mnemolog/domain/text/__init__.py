"""Plain text handling: encodings, normalisation, plurals and secret masking."""
