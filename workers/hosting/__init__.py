"""Partition assignment, and the Faust process that hosts the workers."""
