"""Share one data folder between any number of programs.

The log has one writer. The process with the sequencing lock is the *holder*: it runs the service, and serves the
others, its *guests*, through a local channel. A guest that loses its holder takes the lock or finds the next holder,
and retries its call with the same idempotency key.

    lease       a client's handle on a folder; finds the holder, or becomes it
    holder      runs the service and answers calls
    programs    the holder's state for each caller
    idle        a program's lasting request for idle learning
    command_guest, publishing, command_calls
                the operator's commands as guests, and their messages
    helper      a holder in a child process, for programs that cannot be a holder, or want it to linger
    protocol    the channel's messages; `listener` and `guest` are its two ends

`server/lingering.py` decides when a lingering holder exits, and lets other processes stop it.
"""
