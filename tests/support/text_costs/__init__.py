"""Find the patterns and text functions whose time grows faster than their text."""
