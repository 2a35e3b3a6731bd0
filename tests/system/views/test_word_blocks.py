"""The projector maintains the word blocks and gateways only read them, as Redis's MONITOR confirms."""

import re
import uuid
from contextlib import contextmanager

import pytest
from redis import Redis

from mnemolog.domain.ports.storage import Span
from mnemolog.projections.views import VERSION
from mnemolog.projections.words.blocks import FORMAT, _unpack_block
from mnemolog.projections.words.scoring import make_postings
from mnemolog.workers.log.kafka.cluster import Cluster
from tests.support.erasure.judge import search_redis
from tests.support.system.reading import ANN, unpack_release, write
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = pytest.mark.system
MESSAGES, MEMORIES, LOOSE_ROWS = 1_500, 300, 64
SECRET = "xylophonquartz"


def store_history(http):
    """Store a history, and return the paths of the secret memory and message. They are old enough to be in blocks."""
    memory = write(http, "POST", "/v1/memories", ANN | {"content": SECRET})
    message = write(http, "POST", "/v1/messages", ANN | {"messageGroup": "chat", "role": "USER", "content": SECRET})
    for start in range(0, MESSAGES, 50):
        messages = [{"role": "user", "text": f"tea number {number}"} for number in range(start, start + 50)]
        write(http, "POST", "/conversations/chat/messages", {"user": "ann", "agent": "assistant", "messages": messages})
    memories = [{"user": "ann", "agent": "assistant", "text": f"likes tea {number}"} for number in range(MEMORIES)]
    for start in range(0, MEMORIES, 50):
        write(http, "POST", "/memories/batch", {"memories": memories[start : start + 50]})
    write(http, "POST", "/v1/messages", ANN | {"messageGroup": "chat", "role": "USER", "content": "the newest"})
    write(http, "POST", "/memories", {"user": "bob", "text": "has few rows"})
    return [f"/v1/memories({memory['id']})", f"/v1/messages({message['id']})"]


def read_blocks(client, version):
    """Return the span and fields of each stored word block, grouped by index key."""
    blocks = {}
    for key in client.keys(f"*:v{VERSION}:{version}:*}}:b:*"):
        for field, value in client.hgetall(key).items():
            *numbers, name = field.split()
            if name == b"words/%d" % FORMAT:
                span = Span(*map(int, numbers))
                blocks.setdefault(key.replace(b"}:b:", b"}:i:"), []).append((span, _unpack_block(value, span, 0)))
    return blocks


def wait_for_blocks(client, version):
    """Wait until most of Ann's rows are in blocks, and return the number of blocks that contain the secret word."""

    def read_complete_blocks():
        blocks = read_blocks(client, version)
        loose = [client.zcard(index) - sum(span.rows for span, _ in stored) for index, stored in blocks.items()]
        return len(loose) == 2 and max(loose) <= LOOSE_ROWS and blocks

    secret_terms = set(make_postings([SECRET])["terms"])
    blocks = until(read_complete_blocks, 0.2)
    return sum(not secret_terms.isdisjoint(fields["terms"]) for stored in blocks.values() for _, fields in stored)


@contextmanager
def record_commands(client):
    """Yield a list that receives every command that Redis runs, including those from scripts."""
    commands = []
    with client.monitor() as monitor:
        # The client's default regex drops all arguments after one that ends in a backslash, as 1 in 256 packed ids
        # does.
        monitor.command_re = re.compile(r'"((?:[^"\\]|\\.)*)"')
        yield commands
        client.echo("enough")
        while (command := monitor.next_command()["command"]) != "ECHO enough":
            commands.append(command)


def watch_searches(client, http, query):
    """Search memories and messages. Return the hits, the number of rows scanned for words, and any Redis writes."""
    with record_commands(client) as commands:
        question = {"user": "ann", "agent": "assistant", "query": query}
        hits = [write(http, "POST", path, question) for path in ("/memories/search", "/messages/search")]
    paged_rows = set()
    is_page = False
    for command in commands:
        if command.startswith(("EVAL", "ZRANGE")):
            # Word scans read by score range. A search that waits for vectors also reads rows, but by rank.
            is_page = command.startswith("ZRANGE") and " BYLEX " in command
        if is_page and re.match(r"GET \S+}:r:", command):
            paged_rows.add(command)
    writing = {name.upper() for name in client.acl_cat("write")}
    writes = [command[:200] for command in commands if command.partition(" ")[0] in writing]
    # Ignore the file-rewrite lock, which the projector polls every few seconds after a rebuild.
    return hits, len(paged_rows), [command for command in writes if not re.match(r"SET \S+:rewriting ", command)]


def test_guarantee_7_projector_maintains_word_blocks_and_gateways_only_read_them(kafka, redis, tmp_path):
    old = unpack_release("e4da470", tmp_path / "release")
    cluster = Cluster(kafka.servers, 2, f"t{uuid.uuid4().hex[:8]}.")
    with (
        Stack(cluster, redis.url, tmp_path, write_wait=60, search_wait=60) as stack,
        Redis.from_url(redis.url, encoding_errors="replace") as client,
    ):
        stack.run("topics", "create", source=old)
        earlier = [stack.start("worker", "all", source=old), stack.start("serve", "--no-auth", source=old)]
        secret_paths = store_history(earlier[1].wait_ready().http)
        for process in earlier:
            process.stop()

        # Upgrade the deployment. Blocks must be built without any search.
        stack.run("topics", "create")
        projector = stack.start("worker", "projector")
        assert wait_for_blocks(client, 1) == 2
        stack.run("projections", "drop-old")
        assert "version 2 is live" in stack.run("projections", "rebuild")
        assert wait_for_blocks(client, 2) == 2

        stack.start("worker", "sequencer")
        http = stack.start("serve", "--no-auth").wait_ready().http
        hits, paged_rows, writes = watch_searches(client, http, SECRET)
        assert all(SECRET in str(one) for one in hits)
        assert 0 < paged_rows < 2 * LOOSE_ROWS
        assert writes == []

        for path in secret_paths:
            write(http, "DELETE", path)
        until(lambda: not search_redis(redis.url, [SECRET.encode()]), 0.5)
        assert wait_for_blocks(client, 2) == 0

        # Without a projector, a lost block is not rebuilt, but searches are still correct.
        projector.popen.kill()
        projector.popen.wait()
        client.delete(*client.keys("*}:b:*"))
        http = stack.start("serve", "--no-auth").wait_ready().http
        hits, paged_rows, writes = watch_searches(client, http, "tea 123")
        assert ["likes tea 123" in str(hits[0]), "tea number 123" in str(hits[1])] == [True, True]
        assert paged_rows >= MESSAGES + MEMORIES
        assert writes == []


def test_an_empty_partition_causes_no_warning(kafka, redis, tmp_path):
    with Stack(kafka.topics(2), redis.url, tmp_path, write_wait=60) as stack, Redis.from_url(redis.url) as client:
        projector = stack.start("worker", "projector").wait_ready()
        stack.start("worker", "sequencer")
        store_history(stack.start("serve", "--no-auth").wait_ready().http)
        assert wait_for_blocks(client, 1) == 2
        assert "block_keeper" not in projector.log.read_text()
