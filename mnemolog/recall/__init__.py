"""Search a user's memories and messages, and pack the best into a context.

Each part imports only the parts listed above it. Start with `messages.py`, which runs the stages of one search.

weights      the constants that control ranking
language     parsing of words, dates and passages in each language
calibration  an embedding model's probes, which find facts, changes and secrets
history      one owner's cached index, and a search's snapshot of it
planning     what a query asks for; only this stage reads a question's flags
ranking      scores, the gates that admit messages, and the kinds of order
memories     memory search
sources      where lines come from: matches, an overview, plans, statements, recent messages
packing      fitting lines into a budget, section by section
messages     message search
search       the `Search` port

Shared terms:

owner        one agent and one user of a tenant
table        an owner's messages as columns, without texts (`MessageTable`); it is *open* while its lock is held
place        a message's index in the table; masks and scores have an entry for each, and -inf means "left out"
copy         a message with the same text as another, ignoring case and spacing
exchange     a question with its short replies
statement    a message in which a user says something about themselves
probe        a linear classifier on a vector, which gives about 0 for no and 1 for yes
sparing      a mode that returns only the strongest matches, for models that keep their earlier contexts
"""
