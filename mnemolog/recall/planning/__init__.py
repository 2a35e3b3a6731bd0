"""Work out what a query asks for, and combine that with the question's flags into a `Plan`."""
