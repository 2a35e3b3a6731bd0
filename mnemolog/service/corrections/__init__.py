"""Corrections: undo, erasure plans, and the answers that echo undone or erased text."""
