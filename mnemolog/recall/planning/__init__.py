"""Work out what a query asks for. `plan` turns that, and the question's flags, into a `Plan`."""
