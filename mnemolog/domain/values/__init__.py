"""Basic value types: ids, timestamps, positions, records, facts and outcomes."""
