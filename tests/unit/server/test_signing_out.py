"""Signing out of the console is stored, so a copy of the cookie does not work after a restart."""

import asyncio

import httpx
import pytest

from mnemolog.server.operator import operator_context
from tests.support.command_line import facts
from tests.support.served_folder import serve_with_services

pytestmark = pytest.mark.unit
OWN = {"x-console": "1", "sec-fetch-site": "same-origin"}
SESSION = "/console/api/session"
TOKENS = [{"roles": ["program"]}, {"roles": ["reader"]}, {"roles": ["auditor"]}, {"user": "ann"}, {"agent": "judge"}]


def sign_in(url, token):
    answer = httpx.post(url + SESSION, json={"token": token}, headers=OWN).raise_for_status()
    (cookie,) = answer.cookies.values()
    return cookie


def send(method, url, cookie):
    headers = OWN | {"cookie": f"mnemolog-{httpx.URL(url).port}={cookie}"}
    return httpx.request(method, url + SESSION, headers=headers).status_code


def test_every_kind_of_credential_stays_signed_out_after_a_restart(tmp_path):
    data, ended, kept = tmp_path / "data", [], []
    with serve_with_services(data, no_auth=False, console="on") as (url, services):
        for options in TOKENS:
            token = asyncio.run(services.call(operator_context("local"), "credentials.create_token", options)).token
            kept.append(sign_in(url, token))
            ended.append(sign_in(url, token))
            for _ in range(2):
                assert send("DELETE", url, ended[-1]) == 204

    with serve_with_services(data, no_auth=False, console="on") as (url, _):
        assert {send("GET", url, cookie) for cookie in ended} == {401}
        assert {send("GET", url, cookie) for cookie in kept} == {200}

    stored = [fact for fact in facts(data) if fact.headers.get("ce_type") == "access.signed-out.v1"]
    assert len(stored) == len(TOKENS)
    assert not any(b"ann" in fact.value or "ann" in str(fact.headers) for fact in stored)
