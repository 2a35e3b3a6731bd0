"""The console at `/console`, including its static files and sign-in sessions."""
