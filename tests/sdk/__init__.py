"""Being a package makes pytest stop this suite's servers when the suite ends, not after the whole run."""
