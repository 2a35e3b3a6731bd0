"""A chat agent with memory: it publishes its turns, stores what it is told, and searches by meaning.

    mnemolog serve --no-auth --data ./memory            # in another terminal
    python examples/chat_agent.py --server http://127.0.0.1:8080 < examples/chat.txt

The agent writes through a `Publisher`, so adding `--publish kafka-host:9092 --tenant local --actor agent/chat` is
enough to use Kafka. It reads over HTTP with the position of its last write, so new memories are found immediately. Its
replies are deliberately simple.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterable
from contextlib import suppress

from mnemolog.producers import Accepted, MemoryEvent, Publisher, TurnEvent

AGENT = "chat-agent"


class Chat:
    """One conversation with one person."""

    def __init__(self, publisher: Publisher, server: str, bearer: str, person: str, group: str) -> None:
        """Write through `publisher`, and read from `server`."""
        self._publisher, self._server, self._bearer = publisher, server, bearer
        self._person, self._group = person, group
        self._position = ""

    def turn(self, said: str) -> str:
        """Answer one turn: publish the message, search or store a memory, and publish the answer."""
        self._say("user", said)
        if said.endswith("?"):
            found = self._search(said)
            answer = f"I remember: {found}" if found else "I do not know that yet."
        else:
            receipt = self._publisher.publish(MemoryEvent(agent=AGENT, user=self._person, text=said))
            outcome = self._publisher.outcome(receipt)
            self._position = receipt.position(outcome)
            answer = "I will remember that." if isinstance(outcome.result, Accepted) else outcome.result.detail
        self._say("assistant", answer)
        return answer

    def _say(self, role: str, content: str) -> None:
        messages = [{"role": role, "content": content}]
        self._publisher.publish(TurnEvent(agent=AGENT, user=self._person, conversation=self._group, messages=messages))

    def _search(self, query: str) -> str:
        """Return the best matching memory, or "" if there is none."""
        body = {"agentID": AGENT, "invokerID": self._person, "query": query, "threshold": 0.3, "top": 1}
        headers = {"Content-Type": "application/json"}
        if self._bearer:
            headers["Authorization"] = f"Bearer {self._bearer}"
        if self._position:
            headers["Mnemolog-Position"] = self._position
        request = urllib.request.Request(  # noqa: S310 -- the user's own server
            f"{self._server}/v1/memories/search", json.dumps(body).encode(), headers
        )
        with urllib.request.urlopen(request) as answer:  # noqa: S310 -- as above
            hits = json.load(answer)["value"]
        return hits[0]["content"] if hits else ""


def wait_for_search(server: str) -> None:
    """Wait up to a minute for the server to load its embedding model."""
    for _ in range(60):
        with suppress(urllib.error.HTTPError), urllib.request.urlopen(f"{server}/health/ready"):  # noqa: S310 -- as above
            return
        time.sleep(1)


def main(arguments: list[str], lines: Iterable[str]) -> None:
    """Chat until the input ends."""
    parser = argparse.ArgumentParser(description="A chat agent that remembers.")
    parser.add_argument("--server", default="http://127.0.0.1:8080", help="where memory is read")
    parser.add_argument("--publish", help="where turns go: the server (default), or Kafka's host:port")
    parser.add_argument("--topic-prefix", help="on Kafka, what stands before the topics' names")
    parser.add_argument("--tenant", default="", help="on Kafka, for which tenant")
    parser.add_argument("--actor", default="", help="on Kafka, as which principal")
    parser.add_argument("--bearer", default="", help="a token from /oauth/token, for reading")
    parser.add_argument(
        "--client", nargs=2, default=["", ""], metavar=("ID", "SECRET"), help="for publishing over HTTP"
    )
    parser.add_argument("--person", default="ann")
    parser.add_argument("--group", default="chat-1", help="the name of this conversation")
    options = parser.parse_args(arguments)
    client_id, client_secret = options.client
    with Publisher(
        options.publish or options.server,
        tenant=options.tenant,
        actor=options.actor,
        client_id=client_id,
        client_secret=client_secret,
        topic_prefix=options.topic_prefix,
    ) as publisher:
        wait_for_search(options.server)
        chat = Chat(publisher, options.server, options.bearer, options.person, options.group)
        for said in filter(None, map(str.strip, lines)):
            print(f"> {said}\n{chat.turn(said)}")


if __name__ == "__main__":
    main(sys.argv[1:], sys.stdin)
