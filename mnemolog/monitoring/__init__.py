"""Logs, metrics, traces, and a worker's health page."""
