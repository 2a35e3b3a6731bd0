"""Measure how much of a question's evidence conversation search finds, on public data sets."""
