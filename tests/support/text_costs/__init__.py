"""Find regexes and text functions whose running time grows superlinearly with their input."""
