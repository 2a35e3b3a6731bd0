"""Projections turn facts into the rows and vectors that queries and searches read."""
