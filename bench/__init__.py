"""Benchmarks. Each figure is compared with a reference from the same run, instead of being a timed test."""
