"""How much of the evidence for a question a search of conversations finds, on public data sets."""
