"""Parse words, dates and passages in each supported language."""
