"""Background retention jobs: nightly deletions, erasing people and tenants, and maintaining the usage log."""
