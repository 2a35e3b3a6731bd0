"""Load tests in which simulated agents call either runtime over HTTP."""
