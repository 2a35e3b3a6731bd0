"""Tests for the base class of request models."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from pydantic import create_model

from mnemolog.service.models import RequestModel, Text, User, parse_request

pytestmark = pytest.mark.unit


def test_the_first_use_of_a_request_model_is_thread_safe():
    together, interval = threading.Barrier(6, timeout=60), sys.getswitchinterval()

    def parse(model):
        together.wait()
        return parse_request(model, {"text": "tea"}).model_dump()

    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor(6) as threads:
            for _ in range(100):
                model = create_model("Request", __base__=RequestModel, text=Text, user=(User, None))
                assert list(threads.map(parse, [model] * 6)) == [{"text": "tea", "user": None}] * 6
    finally:
        sys.setswitchinterval(interval)
