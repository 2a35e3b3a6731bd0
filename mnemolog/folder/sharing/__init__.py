"""Any number of programs on one data folder.

The log has one writer. The process with the sequencing lock is the *holder*: it runs the service, and serves the
others, its *guests*, through a local channel. A guest that loses its holder takes the lock or finds the next holder,
and repeats its call with the same idempotency key.

    lease       what a client opens; finds the holder, or becomes it
    holder      runs the service and answers calls
    programs    what the holder does differently for each caller
    idle        a program's standing request for idle learning
    command_guest, publishing, command_calls
                the operator's commands as guests, and what they send
    helper      a holder in a child process, for programs that cannot be one, or that want one to stay
    lingering   when a holder that stays ends, and how it is made to give way
    protocol    the channel's messages; `listener` and `guest` are its two ends
"""
