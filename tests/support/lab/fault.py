"""The description of a fault."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass


@dataclass(frozen=True)
class Fault:
    """A failure that the lab can cause."""

    cause: Callable[..., Iterator[str]]
    """A generator that takes the lab and the workload. It causes the fault, yields the names of the affected hosts,
    and then undoes whatever healing the network does not. Its docstring describes the fault to an operator.
    """
    redis_layout: str = "name"
    is_survivable: bool = True
    """Whether service must resume while the fault lasts. Otherwise, it must resume when the fault ends."""

    @property
    def name(self):
        return self.cause.__name__.replace("_", "-")

    @property
    def description(self):
        return self.cause.__doc__.partition("\n")[0].removesuffix(".")

    def inject(self, lab, workload):
        """Return a context manager during which the fault lasts."""
        return contextmanager(self.cause)(lab, workload)
