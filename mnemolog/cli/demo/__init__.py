"""`mnemolog demo`: the story of the pipeline, told on a real server."""
