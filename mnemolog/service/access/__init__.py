"""Credentials: tokens, OAuth2 clients and signing keys."""
