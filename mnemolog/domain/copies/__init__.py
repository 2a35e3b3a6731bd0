"""What an export, an import, a restore and an undo make of stored facts."""
