"""Memory for Claude Code and Codex, through their hooks.

The agent starts a new process for each event and waits for it. To keep that fast, only a few standard modules are
imported when the folder is already open in another process. Everything else is imported lazily.

    command       `mnemolog hook`: it always exits with 0 before the agent's timeout
    events        the event handlers
    caller        the connection to a folder or a server
    own_settings  a folder's settings from a hook's environment
    learner       the process that keeps learning enabled after the hooks have exited
    switches      the conditions under which hooks are skipped
    rules         the pinned rules of a project
    seals         proof that the user typed a rule
    history       blocked prompts, rewinds and forks
    transcript    the transcript reader
    state         the state shared by a conversation's hooks
    places        the location of the data folder or server, and its token
    installation  the entries in an agent's settings
    shells        command quoting for sh and PowerShell
"""
