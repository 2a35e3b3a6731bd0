"""Adapters for external providers: the embedding model, endpoints of language models, and OIDC issuers."""
