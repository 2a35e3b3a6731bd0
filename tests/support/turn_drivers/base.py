"""The driver interface, and the scripted model that drivers call."""

CALL = object()
"""A scripted reply that calls the `track` tool, which returns `RESULT`."""
RESULT = "Consignment ZX81 has left Bergen."


class Script:
    """A model. A reply is a text, `CALL`, or a function that returns either or raises ConnectionError."""

    def __init__(self):
        self.replies = []
        self.requests = []

    def answer(self, request):
        """Record a request as text, and return the next reply."""
        self.requests.append(str(request))
        reply = self.replies.pop(0)
        return reply() if callable(reply) else reply


class Driver:
    """Runs a chat through one entry point as documented, keeping the history wherever its framework does.

    `title`, `limits` and `notes` must be literals, because the manual's table is read from the source. The last two map
    a test's name, without `test_`, to a sentence. A test in `limits` must fail, and one in `notes` must pass.
    """

    title = ""
    limits = {}
    notes = {}
    user, agent, conversation = "ann", "assistant", "chat"
    timezone = None
    """The user's time zone. A test may change it between turns."""
    fixtures = ()
    """The names of additional fixtures to pass to the constructor."""
    published = 0
    """The number of writes that bypassed the command bus, which is where the test counts all other writes."""

    def __init__(self, memory, folder, script):
        """`memory` has `folder` open."""
        self.memory = memory
        self.folder = folder
        self.script = script

    def ask(self, *texts):
        """Send the user's messages, and run the turn to completion. A ConnectionError from the model propagates."""
        raise NotImplementedError

    def ask_blocked(self, text):
        """Send a message that a guardrail blocks before the model is called."""
        raise NotImplementedError

    def retry(self):
        """Retry the turn whose model call failed."""
        raise NotImplementedError

    def regenerate(self):
        """Regenerate the answer to the last question."""
        raise NotImplementedError

    def edit(self, text):
        """Replace the last question, and run its turn."""
        raise NotImplementedError

    def close(self):
        """Release what the driver has started."""
