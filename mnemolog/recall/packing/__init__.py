"""Fit lines into a budget of tokens. `sections` has their order."""
