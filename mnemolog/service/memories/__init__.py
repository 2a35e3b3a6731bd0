"""Add, read, change and search memories."""
