"""Search a user's memories and messages, and pack the best into a context.

Each part imports only those above it. Start with `messages.py`, which runs the stages of one search.

weights      every number that decides a ranking
language     reading words, dates and passages, in each language
calibration  an embedding model's probes, which find facts, changes and secrets
history      one owner's cached index, and a search's snapshot of it
planning     what a query asks for; only this stage reads a question's flags
ranking      scores, the gates that admit messages, and the kinds of order
memories     the search among memories
sources      where lines come from: matches, an overview, plans, statements, recent messages
packing      fitting lines into a budget, section by section
messages     the search among messages
search       the port `Search`
"""
