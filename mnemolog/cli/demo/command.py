"""`mnemolog demo`: run the walkthrough on a temporary folder or a running server.

On a running server, it uses a new tenant, and finally erases its data and revokes its credentials.
"""

from __future__ import annotations

import argparse
import json
import signal
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from mnemolog.cli.demo.sdks import show_sdks
from mnemolog.cli.demo.story import USER, Story, print_heading
from mnemolog.cli.demo.tenant import DemoTenant
from mnemolog.client import Memory
from mnemolog.consumers import decode_record
from mnemolog.process.server_process import ServerProcess, run
from mnemolog.producers import Publisher
from mnemolog.settings.settings import Settings

_SDK_STEP = "DataRobot's and SAP's memory SDKs work with the same server"


def _tell_on_folder() -> None:
    with tempfile.TemporaryDirectory(prefix="mnemolog-demo-") as folder, ExitStack() as cleanup:
        print_heading("Starting `mnemolog serve` on a temporary folder.")
        server = _start_server(cleanup, Path(folder) / "data")
        tenant = DemoTenant(server.url, server.data)
        story, _ = _open_story(cleanup, tenant)

        home = story.show_pipeline()
        story.show_crash(partial(_kill_and_restart, cleanup, server))
        story.show_past(home)
        story.show_erasure(home, partial(_read_log, tenant))
        story.begin_step(_SDK_STEP)
        show_sdks(tenant)

    print_heading("Next: build a chat with docs/tutorial.md, or see this on Kafka with `make demo-stack`.")


def _tell_on_server(url: str, data: Path) -> None:
    """Run the demo on an existing server. We skip the crash and the raw log, since the server has other users."""
    tenant = DemoTenant(url, data)
    with ExitStack() as cleanup:
        # Register this first so that it runs last, because the erasure still needs a token.
        cleanup.callback(tenant.revoke_credentials)
        story, memory = _open_story(cleanup, tenant)
        cleanup.callback(memory.for_user(USER).forget)

        home = story.show_pipeline()
        story.show_past(home)
        story.show_erasure(home, read_log=None)
        story.begin_step(_SDK_STEP)
        show_sdks(tenant)

    print_heading(f"The data of the demo's tenant {tenant.name} is erased, and its credentials are revoked.")


def _open_story(cleanup: ExitStack, tenant: DemoTenant) -> tuple[Story, Memory]:
    shop_token = tenant.create_token("--name", "shop")
    memory = cleanup.enter_context(Memory(tenant.url, token=shop_token))
    shop = cleanup.enter_context(Publisher(tenant.url, token=shop_token))
    crm = cleanup.enter_context(Publisher(tenant.url, token=tenant.create_token("--name", "crm")))
    return Story(memory, shop, crm, *tenant.options), memory


def _start_server(cleanup: ExitStack, data: Path, port: int = 0) -> ServerProcess:
    """Start a server that is stopped at the end, even if the demo is interrupted during start-up."""
    server = ServerProcess(data, port=port)
    cleanup.callback(server.stop)
    return server.wait_ready()


def _kill_and_restart(cleanup: ExitStack, server: ServerProcess) -> None:
    server.kill()
    _start_server(cleanup, server.data, port=int(server.url.rsplit(":", 1)[1]))


def _read_log(tenant: DemoTenant) -> Iterator[object]:
    """Yield the demo folder's records, as a Kafka consumer would decode them."""
    for line in run("log", "show", "--limit", "1000", "--json", *tenant.options).splitlines():
        record = json.loads(line)
        value = None if record["value"] is None else json.dumps(record["value"])
        yield decode_record(record["key"], value, record["headers"])


def add_demo(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog demo`."""
    parser.description = (
        "Start a temporary server, and demonstrate publishing, conflicts, recall, crash recovery and erasure."
    )
    parser.add_argument(
        "--to",
        dest="url",
        metavar="URL",
        help="use this running server, with a temporary tenant; the settings must point to the server's log",
    )
    parser.set_defaults(run=_run_demo)


def _run_demo(settings: Settings, options: argparse.Namespace) -> int:
    signal.signal(signal.SIGTERM, _exit_on_signal)
    if options.url:
        _tell_on_server(options.url.rstrip("/"), settings.data)
    else:
        _tell_on_folder()
    return 0


def _exit_on_signal(number: int, _: object) -> None:
    """Raise SystemExit with the signal's usual exit code, so that the demo cleans up."""
    raise SystemExit(128 + number)
