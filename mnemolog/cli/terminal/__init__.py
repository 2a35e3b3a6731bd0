"""Shared code of the commands: the parser, options, tables, progress bars, and reading times and files."""
