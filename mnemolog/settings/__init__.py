"""Declare, read, check and describe the settings."""
