"""What commands share: the parser, options, tables, progress bars, and reading times and files."""
