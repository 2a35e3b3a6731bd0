"""Adapters for agent frameworks, one per module.

Each module imports only its own framework, which is installed by an extra such as `.[openai-agents]`.
"""
