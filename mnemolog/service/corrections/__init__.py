"""Take something back: undo, plans that forget one thing, and the answers that repeat it."""
