"""Find what a person has said about themselves. "I'm vegan" matters for a recipe, and is not similar to one.

index    which messages are statements, judged once by their stored vectors
ranking  which statements a turn gets
texts    what only a text tells: its part about the writer, a secret, the form of a log
"""
