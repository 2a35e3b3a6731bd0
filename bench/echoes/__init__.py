"""Measure false positives and misses in echo detection for undos and erasures, on public data."""
