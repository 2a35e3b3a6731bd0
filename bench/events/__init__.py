"""Measure how fast events are found, counted, followed and appended."""
