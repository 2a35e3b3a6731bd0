"""The clients, the CLI and background learning give the model each message's date in the user's time zone."""

import asyncio
import json
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.cli.main import main
from mnemolog.client import Invalid, MnemologError
from tests.support import models
from tests.support.waiting import until

pytestmark = pytest.mark.unit
TEXT = "I see the dentist tomorrow."
MORNING_IN_SEOUL = "2026-06-10T08:00+09:00"


@pytest.fixture
def model():
    with models.serving() as served:
        yield served.reset()


def open_memory(folder, model, client=Memory, **settings):
    return client(folder, model="hashing", extract_url=model.url, extract_model="small", settings=settings)


def read_date(model):
    return json.loads(model.questions[-1].splitlines()[-1])["date"]


def test_a_calls_time_zone_overrides_the_setting(tmp_path, model):
    cases = [
        (MORNING_IN_SEOUL, None, "2026-06-10 Wednesday"),
        (MORNING_IN_SEOUL, "UTC", "2026-06-09 Tuesday"),
        ("2026-07-01T22:30Z", "Europe/Berlin", "2026-07-02 Thursday"),
        ("2026-01-01T22:30Z", "Europe/Berlin", "2026-01-01 Thursday"),
        ("2026-01-01T03:00Z", "America/Los_Angeles", "2025-12-31 Wednesday"),
    ]
    with open_memory(tmp_path, model, learn_timezone="Asia/Seoul") as memory:
        for number, (created, timezone, date) in enumerate(cases):
            talk = memory.conversation("chat", user=number)
            talk.add("user", TEXT, created=created)
            talk.learn(timezone=timezone)
            assert read_date(model) == date


def test_the_async_client_accepts_a_time_zone(tmp_path, model):
    async def learn():
        async with open_memory(tmp_path, model, AsyncMemory) as memory:
            talk = memory.conversation("chat", user="ann")
            await talk.add("user", TEXT, created=MORNING_IN_SEOUL)
            await talk.learn(timezone="Asia/Seoul")

    asyncio.run(learn())
    assert read_date(model) == "2026-06-10 Wednesday"


def test_the_command_line_accepts_a_zone_and_refuses_an_unknown_one(tmp_path, model, monkeypatch, capsys):
    with open_memory(tmp_path, model) as memory:
        memory.conversation("chat", user="ann").add("user", TEXT, created=MORNING_IN_SEOUL)
    for name, value in {"MODEL": "hashing", "EXTRACT_URL": model.url, "EXTRACT_MODEL": "small"}.items():
        monkeypatch.setenv(f"MNEMOLOG_{name}", value)
    command = ["learn", "--data", str(tmp_path), "--timezone"]
    with pytest.raises(SystemExit):
        main([*command, "Seoul", "--dry-run"])
    assert "unknown time zone 'Seoul'" in capsys.readouterr().err
    assert (main([*command, "Asia/Seoul"]), read_date(model)) == (0, "2026-06-10 Wednesday")


def test_background_learning_uses_the_configured_time_zone(tmp_path, model):
    # At any hour, one of these zones has a different date from UTC.
    zone = "Pacific/Kiritimati" if datetime.now(UTC).hour >= 11 else "Etc/GMT+12"
    with open_memory(tmp_path, model, learn_after=1, learn_timezone=zone) as memory:
        message = memory.conversation("chat", user="ann").add("user", TEXT)
        until(lambda: bool(memory.list()))
    assert read_date(model).startswith(str(message.created.astimezone(ZoneInfo(zone)).date()))


def test_an_unknown_zone_is_refused_and_nothing_is_read(tmp_path, model):
    with pytest.raises(MnemologError, match="unknown time zone 'Mars/Olympus'"):
        open_memory(tmp_path, model, learn_timezone="Mars/Olympus")
    with open_memory(tmp_path, model) as memory:
        talk = memory.conversation("chat", user="ann")
        talk.add("user", TEXT)
        for name in ("Mars/Olympus", ""):
            with pytest.raises(Invalid, match=r"timezone.*unknown time zone"):
                talk.learn(timezone=name)
        assert (model.asked, talk.estimate_learning().messages) == ([], 1)
