"""Documentation generators, which are not part of the product."""
