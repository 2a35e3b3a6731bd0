"""An agent that publishes turns. It is a separate process, so that it can run on any release.

Each input line is a JSON list of turns with their delays in seconds. It replies with a line containing its CPU seconds
and the monotonic time of each `publish`.
"""

from __future__ import annotations

import json
import os
import sys
import time

from mnemolog.producers import Publisher, TurnEvent


def main() -> None:
    """Publish until the input ends, to the inbox if `--inbox` is given, or else as commands."""
    servers, prefix = os.environ["MNEMOLOG_KAFKA"], os.environ["MNEMOLOG_TOPIC_PREFIX"]
    inbox = "--inbox" in sys.argv
    with Publisher(servers, tenant="acme", actor="agent/shop", topic_prefix=prefix, inbox=inbox) as publisher:
        for schedule in map(json.loads, sys.stdin):
            cpu_before, due = time.process_time(), time.monotonic()
            times = []
            for delay, turn in schedule:
                if delay:
                    due += delay
                    time.sleep(max(0, due - time.monotonic()))
                times.append(time.monotonic())
                publisher.publish(TurnEvent(**turn))

            publisher.flush()
            print(json.dumps([time.process_time() - cpu_before, times]), flush=True)


if __name__ == "__main__":
    main()
