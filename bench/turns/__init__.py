"""Measure the latency of chat turns."""
