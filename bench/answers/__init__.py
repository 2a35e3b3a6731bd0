"""Measure how accurately a model answers from recalled memories."""
