"""Terminal helpers shared by the commands, such as argument parsing, tables and progress bars."""
