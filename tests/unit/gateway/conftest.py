import os

import pytest


@pytest.fixture(autouse=True)
def _no_authorities(monkeypatch):
    """Skip loading the system certificates, which is slow and unnecessary for these tests."""
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)
