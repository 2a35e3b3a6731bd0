"""Copy the readable data of a damaged data folder into a new folder. `folder.py` has the steps."""
