"""List, show, export, hold and erase people."""
