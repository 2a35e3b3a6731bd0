"""Search one owner's memories, present or past."""
