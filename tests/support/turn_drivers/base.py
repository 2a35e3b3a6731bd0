"""What a driver does, and the scripted model behind it."""

CALL = object()
"""The reply that calls the tool `track`, which returns `RESULT`."""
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
    """The person's zone. A test may change it between turns."""
    fixtures = ()
    """The names of the suite's fixtures that the constructor takes, too."""
    published = 0
    """The number of writes that bypassed the service's bus, where the test counts all others."""

    def __init__(self, memory, folder, script):
        """`memory` has `folder` open."""
        self.memory = memory
        self.folder = folder
        self.script = script

    def ask(self, *texts):
        """Send the person's messages, and run the turn to its end. The model's ConnectionError is passed on."""
        raise NotImplementedError

    def ask_blocked(self, text):
        """Send a message that a guard stops before the model is asked."""
        raise NotImplementedError

    def retry(self):
        """Repeat the turn whose model has failed."""
        raise NotImplementedError

    def regenerate(self):
        """Have the last question answered again."""
        raise NotImplementedError

    def edit(self, text):
        """Replace the last question, and run its turn."""
        raise NotImplementedError

    def close(self):
        """Release what the driver has started."""
