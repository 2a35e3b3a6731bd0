"""Ajv, the usual validator in JavaScript, compiles the published schemas, and judges events as the inbox does."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from mnemolog.domain.events import cloud_event

pytestmark = [
    pytest.mark.unit,
    pytest.mark.skipif("TEST_AJV" not in os.environ, reason="TEST_AJV names no folder with the npm packages"),
]
CONTRACT = Path(__file__).parents[3] / "mnemolog" / "contract"
PRELUDE = """
const fs = require("node:fs");
const addFormats = require("ajv-formats");
const read = (path) => JSON.parse(fs.readFileSync(path, "utf8"));
const input = read(0);
"""
COMPILE_SCHEMAS = """
const Ajv = require("ajv/dist/2020");
const compile = (path) => addFormats(new Ajv()).compile(read(path));
input.paths.forEach(compile);
console.log(JSON.stringify(input.events.map(([path, event]) => compile(path)(event))));
"""
COMPILE_ASYNCAPI = """
const Ajv = require("ajv");
const ajv = addFormats(new Ajv({ strict: false, meta: false, validateSchema: false }));
const document = read(`${input}/asyncapi.json`);
const validate = ajv.compile(require("@asyncapi/specs").schemasWithoutId[document.asyncapi]);
if (!validate(document)) throw new Error(ajv.errorsText(validate.errors));

const payloads = addFormats(new (require("ajv/dist/2020"))({ strict: false }));
payloads.addSchema(document, "asyncapi.json");
for (const path of fs.globSync("schemas/*/*.json", { cwd: input })) payloads.addSchema(read(`${input}/${path}`), path);

const compiled = [];
for (const [name, message] of Object.entries(document.components.messages)) {
  for (const part of ["headers", "payload"].filter((part) => message[part])) {
    const file = message[part].schema?.$ref;
    payloads.compile({ $ref: file ?? `asyncapi.json#/components/messages/${name}/${part}` });
  }
  compiled.push(name);
}
console.log(JSON.stringify(compiled));
"""


def run_node(program, argument):
    command = ["node", "--eval", PRELUDE + program]
    done = subprocess.run(
        command, cwd=os.environ["TEST_AJV"], input=json.dumps(argument), capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr[-2_000:]
    return json.loads(done.stdout)


def make_event(kind, **data):
    event = {"specversion": "1.0", "id": "1", "source": "agent/shop", "tenant": "acme", "type": kind, "data": data}
    return [str(CONTRACT / "schemas" / "events" / f"{kind}.json"), event | {"datacontenttype": "Application/JSON"}]


def test_every_schema_compiles_and_distinguishes_good_events_from_bad_ones():
    turn = {"user": 42, "conversation": "shop", "messages": [{"role": "user", "content": "Hello."}]}
    good = [make_event("conversations.add.v1", **turn), make_event("memories.add.v1", user="ann", text="Likes tea.")]
    bad = [make_event("conversations.add.v1", **turn, given=[{"id": "7", "version": 1}]), make_event("memories.add.v1")]
    for _, event in good:
        cloud_event.read(event)

    paths = [str(path) for path in CONTRACT.glob("schemas/*/*.json")]
    assert run_node(COMPILE_SCHEMAS, {"paths": paths, "events": good + bad}) == [True, True, False, False]


def test_the_asyncapi_document_is_valid_and_its_messages_compile():
    assert set(run_node(COMPILE_ASYNCAPI, str(CONTRACT))) > cloud_event.PLAIN_EVENTS.keys()
