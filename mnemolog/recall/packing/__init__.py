"""Fit lines into a token budget. `sections` defines their priority."""
