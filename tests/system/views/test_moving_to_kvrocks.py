"""A deployment migrates its views from Redis to Kvrocks as documented, and erasure still works afterwards."""

import pytest

from tests.support.audit.verdicts import assert_audit_passed
from tests.support.files import find_files
from tests.support.redis_servers import KvrocksServer
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = pytest.mark.system


@pytest.fixture
def kvrocks():
    server = KvrocksServer()
    yield server
    server.remove()


def say(gateway, user, pet):
    messages = [{"role": "user", "text": f"My pet number {n} is a {pet}."} for n in range(80)]
    gateway.http.post("/conversations/chat/messages", json={"user": user, "messages": messages}).raise_for_status()


def read_texts(gateway, user):
    page = gateway.http.get("/conversations/chat/messages", params={"user": user, "limit": 100})
    return [message["text"] for message in page.json().get("items", ())]


def test_guarantee_7_a_rebuild_moves_the_views_and_erased_bytes_leave_the_new_server(kvrocks, kafka, redis, tmp_path):
    def is_in_files(*words):
        return bool(find_files(kvrocks.folder, *map(str.encode, words)))

    with Stack(kafka.topics(2), redis.url, tmp_path, redis_rewrite=1) as stack:
        worker, gateway = stack.start("worker", "all"), stack.start("serve", "--no-auth").wait_ready()
        for user, pet in (("ann", "wombat"), ("bob-the-second", "numbat"), ("cem-the-third", "quokka")):
            say(gateway, user, pet)
        texts = read_texts(gateway, "ann")
        assert len(texts) == 80

        assert "is live" in stack.run("projections", "rebuild", redis=kvrocks.url)
        # The deployment still uses Redis, so Kvrocks misses both changes.
        say(gateway, "dora", "bilby")
        gateway.http.delete("/people/bob-the-second?user=bob-the-second").raise_for_status()
        assert is_in_files("numbat")

        gateway.stop()
        worker.stop()
        stack.settings["redis"] = kvrocks.url
        redis.flush()
        stack.start("worker", "all").wait_ready()
        gateway = stack.start("serve", "--no-auth").wait_ready()
        until(lambda: read_texts(gateway, "dora"))
        assert read_texts(gateway, "ann") == texts
        assert "wombat" in gateway.http.post("/context", json={"user": "ann", "query": "Is my pet a wombat?"}).text

        assert is_in_files("quokka")
        erasure = gateway.http.delete("/people/cem-the-third?user=cem-the-third").raise_for_status().json()["id"]
        until(lambda: not is_in_files("numbat", "bob-the-second", "quokka", "cem-the-third"), pause=0.5)
        assert is_in_files("wombat")

        def read_receipt():
            proof = gateway.http.get(f"/audit/erasures/{erasure}/receipt")
            return proof.is_success and proof.json()

        until(lambda: (receipt := read_receipt()) and "redis files" not in str(receipt["remains"]), pause=0.5)
        assert read_receipt()["left"]["kvrocks manifest"] == 1
        assert "kvrocks manifest" in stack.run("retention", "status")
        kvrocks.restart()
        until(lambda: (receipt := read_receipt()) and "kvrocks manifest" not in receipt["left"], pause=0.5)

        # Kafka has not compacted the erased facts yet, so a rebuild writes their rows again.
        assert "is live" in stack.run("projections", "rebuild")
        until(lambda: not is_in_files("numbat", "quokka"), pause=0.5)
        assert_audit_passed(stack.run("audit", "verify"))
        assert redis.ask("DBSIZE") == ":0"
