"""A package, or pytest would keep the servers of this suite's fixtures running until the whole run ends."""
