"""Memory for Claude Code and Codex, through their hooks.

The agent starts a new process for each event and waits for it. To keep that fast, only a few standard modules are
imported when the folder is already open in another process. Everything else is imported lazily.

    command       `mnemolog hook`: it always exits with 0 before the agent's timeout
    events        the handler of each event
    caller        the connection to a folder or a server
    own_settings  a folder's settings from a hook's environment
    learner       the process that keeps learning enabled after the hooks have exited
    switches      when a hook does nothing
    rules         the pinned rules of a project
    seals         proof that the person has typed a rule
    history       blocked prompts, rewinds and forks
    transcript    the reader of the agent's transcript
    state         what is shared between a conversation's hooks
    places        the user's folder, and the name of a project
    installation  the entries in an agent's settings
    shells        the command of an entry, for sh and PowerShell
"""
