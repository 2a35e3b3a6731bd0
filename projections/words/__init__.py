"""Keyword search: extract terms from texts, and rank the texts for a query."""
