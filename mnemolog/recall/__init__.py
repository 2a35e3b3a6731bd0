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

The terms that all parts use:

owner        one agent and one user of a tenant
table        an owner's messages as columns, without texts (`MessageTable`); it is *open* while its lock is held
place        a message's index in the table; masks and scores have an entry for each, and -inf means "left out"
copy         a message with another's text, apart from case and spacing
exchange     a question with its short replies
statement    what a user has said about themselves
probe        a linear classifier on a vector, which gives about 0 for no and 1 for yes
sparing      for a model that keeps its earlier contexts, and so gets only the strongest matches
"""
