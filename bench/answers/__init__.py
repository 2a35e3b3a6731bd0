"""Measure how rightly a model answers from what a memory recalls."""
