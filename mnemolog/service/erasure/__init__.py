"""Erase for good, hold against erasure, and delete by a retention policy."""
