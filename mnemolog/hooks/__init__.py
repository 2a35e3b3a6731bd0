"""Memory for Claude Code and Codex, through their hooks.

An agent starts a process for each event, and waits for it. So what that process needs beside a running holder imports
only a little of the standard library; all else is imported where it is used.

    command       `mnemolog hook`: it ends in time and with 0, whatever happens
    events        what each event asks of the memory
    caller        the way to a folder or a server
    own_settings  what a hook's environment names for a folder
    learner       the process that has a folder learn after the hooks have ended
    switches      when a hook does nothing
    rules         the pinned rules of a project
    seals         what shows that the person has typed a rule
    history       blocked prompts, rewinds and forks
    transcript    what only the agent's transcript tells
    notes         what one hook leaves for the next
    places        the user's folder, and the name of a project
    installation  the entries in an agent's settings
    shells        the command of an entry, for sh and PowerShell
"""
