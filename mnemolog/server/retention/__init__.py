"""Run retention: nightly deletions, the erasure of people and tenants, and the usage log."""
