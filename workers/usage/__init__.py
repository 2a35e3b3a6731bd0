"""The usage log, which records who read what and how often."""
