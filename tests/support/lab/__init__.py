"""The lab of `make network`: a replicated deployment whose network can be cut, and a checker of its guarantees."""
