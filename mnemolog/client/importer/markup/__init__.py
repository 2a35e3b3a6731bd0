"""Parse the Markdown extensions of site generators and note apps, so that pages are imported as readers see them.

`comments` removes hidden text, `containers` turns tabs and admonitions into labels, and `blocks` parses the result.
"""
