"""How many innocent answers an undo or an erasure takes, and how many echoes it misses, on public data."""
