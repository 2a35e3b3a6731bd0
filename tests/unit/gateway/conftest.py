import os

import pytest


@pytest.fixture(autouse=True)
def _no_authorities(monkeypatch):
    """Loading the system's certificates takes longer than a test, and none of these needs them."""
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)
