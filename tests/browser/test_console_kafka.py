"""The console on Kafka, with four partitions and two gateways behind a load balancer."""

import contextlib
from urllib.parse import urlsplit

import httpx
import pytest

from mnemolog import Memory
from tests.support.browser.house import wrote
from tests.support.browser.tabs import visit
from tests.support.path_names import repeat_name
from tests.support.redis_servers import RedisServer
from tests.support.system.balancer import start_balancer
from tests.support.system.gateways import Workers, create_token, gateway
from tests.support.waiting import until

pytestmark = pytest.mark.system
USERS = [f"user-{number}" for number in range(12)]


def list_notes(tab):
    return sorted(line.split("Note ")[1].split()[0] for line in tab.read(".line") if "Note " in line)


@pytest.mark.timeout(600)
def test_the_session_and_the_live_log_move_to_another_gateway(browser, kafka, tenant, tmp_path):
    redis, cluster = RedisServer(), kafka.topics(4)
    with contextlib.ExitStack() as stack:
        stack.callback(redis.remove)
        stack.enter_context(Workers(cluster, redis.url))
        first, second = (stack.enter_context(gateway(tmp_path / name, cluster, redis.url)) for name in "ab")
        token = create_token(cluster, redis, tenant)
        memory = stack.enter_context(Memory(second.wait_ready(120).url, token=token))
        balancer = start_balancer(stack, urlsplit(first.wait_ready(120).url).port)
        console = f"http://127.0.0.1:{balancer.server_address[1]}/console"

        tab = browser.tab(console, height=2000)
        stack.callback(tab.ask, "Page.close")
        tab.see("Sign in to mnemolog")
        tab.write(token)
        tab.key("Enter")
        tab.see("Sign out")
        visit(tab, "log")
        doomed, *_ = (memory.add(f"Note a{number:02}", user=user) for number, user in enumerate(USERS))
        tab.see("Note a11")

        # The feed continues at the second gateway, with what was written and erased in between.
        balancer.port = urlsplit(second.url).port
        first.stop()
        memory.delete(doomed.id)
        for number, user in enumerate(USERS):
            memory.add(f"Note b{number:02}", user=user)
        expected = [f"{letter}{number:02}" for letter in "ab" for number in range(len(USERS))][1:]
        until(lambda: list_notes(tab) == expected, timeout=60, explain=tab.text)

        # A hold is written to every partition.
        headers = {"authorization": f"Bearer {token}"}
        with httpx.Client(auth=repeat_name, base_url=second.url, headers=headers, trust_env=False, timeout=60) as api:
            wrote(api, "PUT", "/people/user-1/hold", reason="case 7")
        tab.see("Legal hold: case 7")
        visit(tab, "log/access")
        tab.see("Legal hold: case 7")
        assert tab.text().count("hold placed") == 1

        visit(tab, "person/user-2")
        tab.click("Forget one thing…")
        tab.write("Note a")
        tab.click("Preview")
        tab.click("Erase 1 memory")
        tab.click("Done")
        assert [entry.text for entry in memory.list(user="user-2")] == ["Note b02"]
        tab.click("Sign out")
        tab.see("Sign in to mnemolog")
        assert tab.troubles() == []
