"""Memory for Claude Code and Codex, through their hooks.

An agent starts a process for each event, and waits for it. So what that process needs beside a running holder imports
only a little of the standard library; all else is imported where it is used.

    command       `mnemolog hook`: it ends in time and with 0, whatever happens
    events        what each event asks of the memory
    caller        the way to a folder or a server
    notes         what one hook leaves for the next
    places        the user's folder, and the name of a project
    installation  the entries in an agent's settings
"""
