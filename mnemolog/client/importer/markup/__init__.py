"""Read what site generators and note apps add to Markdown, so that a page is imported as its reader sees it.

`comments` removes hidden text, `containers` turns tabs and admonitions into labels, and `blocks` parses the result.
"""
