"""Load a third of the data in each of three ways: with `mnemolog publish`, with a `Publisher`, and over HTTP."""

from __future__ import annotations

from collections.abc import Iterator

from bench.team.actions import look_up_ids, wait_for_events
from bench.team.data import TENANT, count_events, read_third, write_third
from bench.team.deployment import Deployment
from bench.team.steps import Action, Command, Context, Step, format_now

_MEMORIES_PER_BATCH = 200


def load(context: Context) -> Iterator[Step]:
    """Yield the steps that store the data."""
    events, _ = count_events(context.scale)
    yield Action(_write_files)

    context.started = format_now()
    yield Command(f"publish third-0.jsonl --to SERVER --tenant {TENANT}", {} if context.on_kafka else context.remote)
    yield wait_for_events("after the first third", events)
    context.first_third_loaded = format_now()

    settings = {} if context.on_kafka else {"TOKEN": context.publisher_token}
    yield Command("SERVER third-1.jsonl", settings, module="bench.team.publisher")
    routes = ("POST /events/batch", "POST /memories/batch", "POST /conversations/{name}/messages")
    yield Action(_post_last_third, ", ".join(routes), covers=routes)
    yield wait_for_events("after loading", 3 * events)
    yield look_up_ids()


def _write_files(deployment: Deployment, context: Context) -> None:
    for third in range(3):
        write_third(deployment.folder / f"third-{third}.jsonl", third, context.scale)


def _post_last_third(deployment: Deployment, _: Context) -> None:
    memories = []
    for data in read_third(deployment.folder / "third-2.jsonl"):
        if "events" in data:
            agent = data.pop("agent")
            data["events"] = [event | {"agent": agent} for event in data["events"]]
            deployment.call("POST", "/events/batch", data)
        elif "messages" in data:
            data["messages"] = [{"role": message["role"], "text": message["content"]} for message in data["messages"]]
            deployment.call("POST", f"/conversations/{data.pop('conversation')}/messages", data)
        else:
            memories.append(data)

    for first in range(0, len(memories), _MEMORIES_PER_BATCH):
        deployment.call("POST", "/memories/batch", {"memories": memories[first : first + _MEMORIES_PER_BATCH]})
