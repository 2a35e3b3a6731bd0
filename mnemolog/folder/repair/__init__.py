"""Copy all that is readable in a damaged data folder into a new one. `folder.py` has the steps."""
