"""Permanent erasure, legal holds, and retention policies."""
