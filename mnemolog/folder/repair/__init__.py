"""Copy the readable data from a damaged data folder to a new one. See `folder.py` for the steps."""
