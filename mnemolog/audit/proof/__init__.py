"""Documents that third parties can verify: signed heads and erasure receipts."""
