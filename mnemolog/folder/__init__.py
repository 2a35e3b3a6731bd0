"""The embedded runtime: the whole service in one process, on one data folder."""
