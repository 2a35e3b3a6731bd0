"""The exception classes in the reference docs also catch publisher errors."""

import re
import socket
from pathlib import Path

import pytest

from mnemolog import Publisher, client, producers

pytestmark = pytest.mark.unit
REFERENCE = Path(__file__).parents[3] / "docs/reference/python.md"


def test_the_clients_unavailable_exception_also_catches_publisher_outages():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        with pytest.raises(client.Unavailable) as caught:
            Publisher(f"http://127.0.0.1:{reserved.getsockname()[1]}", token="made-up")
    assert isinstance(caught.value, producers.PublishError)


def test_publisher_errors_match_the_classes_in_the_reference_docs():
    tables = REFERENCE.read_text("utf-8").split("\n## Errors\n")[1].split("### Errors of a publisher")
    documented = {
        name: getattr(package, name)
        for package, table in zip((client, producers), tables, strict=True)
        for name in re.findall(r"^\| `(\w+)`", table, re.MULTILINE)
    }

    for error in vars(producers).values():
        if isinstance(error, type) and issubclass(error, Exception):
            assert issubclass(error, documented[error.__name__])
