"""A script that sends events through a server's entry points. It works with release 0.9.0 and later.

It takes the server's URL as its argument, reads a JSON list of attempts, and prints the result of each.
"""

import contextlib
import io
import json
import sys
import tempfile
from pathlib import Path

import httpx

from mnemolog import Memory, Publisher
from mnemolog.producers import Accepted
from mnemolog.runtime.cli import main


def post(url, event):
    headers = {"content-type": "application/cloudevents+json", "prefer": "wait=60"}
    outcome = HTTP.post(f"{url}/commands", content=json.dumps(event), headers=headers).json()["outcome"]
    return outcome.get("reason") or ("repeated" if outcome["repeated"] else "stored")


def publish_file(url, event):
    output, errors = io.StringIO(), io.StringIO()
    with (
        tempfile.TemporaryDirectory() as folder,
        contextlib.redirect_stdout(output),
        contextlib.redirect_stderr(errors),
    ):
        file = Path(folder, "outbox.jsonl")
        file.write_text(json.dumps(event) + "\n")
        main(["publish", str(file), "--to", url, "--json"])
    report = json.loads(output.getvalue())
    if "key-reused" in errors.getvalue():
        return "key-reused"
    return "stored" if report["accepted"] else "repeated" if report["repeated"] else errors.getvalue()


def publish_short_line(url, event):
    return publish_file(url, {"type": event["type"], "data": event["data"], "key": event["id"]})


def publish_with_key(url, event):
    with Publisher(url) as publisher:
        result = publisher.outcome(publisher.publish(event["type"], event["data"], key=event["id"])).result
    if isinstance(result, Accepted):
        return "repeated" if result.repeated else "stored"
    return str(result.reason)


ENTRANCES = {"post": post, "file": publish_file, "short line": publish_short_line, "publisher": publish_with_key}

if __name__ == "__main__":
    results = []
    with httpx.Client(timeout=120, trust_env=False) as HTTP, Memory(sys.argv[1]) as memory:
        for entrance, event, is_erased in json.load(sys.stdin):
            results.append(ENTRANCES[entrance](sys.argv[1], event))
            if is_erased:
                memory.forget(user=event["data"]["user"])
    json.dump(results, sys.stdout)
