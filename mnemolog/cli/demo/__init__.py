"""`mnemolog demo`: a walkthrough of the pipeline on a real server."""
