"""Adapters for agent frameworks. Each is a module of its own.

A module only imports its own framework, which `pip install '.[openai-agents]'` and similar extras install.
"""
