"""Published CloudEvents, and their translation into commands."""
