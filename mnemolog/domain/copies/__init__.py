"""Rules for exporting, importing, restoring and undoing stored facts."""
