"""Plain text handling: normalisation, plurals and secret masking."""
