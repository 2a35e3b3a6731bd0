"""What others provide: the embedding model, endpoints of language models, and OIDC issuers."""
