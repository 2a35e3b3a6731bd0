"""Kill the distributed runtime's processes one at a time under load, and check the invariants."""
