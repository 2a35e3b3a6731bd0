"""Encode events from standard input with the CloudEvents Python SDK. Usage: encode.py API BINDING MODE."""

import json
import sys

from cloudevents.core.bindings import http, kafka
from cloudevents.core.v1.event import CloudEvent
from cloudevents.v1 import conversion
from cloudevents.v1 import http as v1_http
from cloudevents.v1 import kafka as v1_kafka


def encode_with_core(attributes, data, binding, mode):
    module = http if binding == "http" else kafka
    message = getattr(module, f"to_{mode}_event")(CloudEvent(attributes, data))
    return message.headers, message.body if binding == "http" else message.value


def encode_with_v1(attributes, data, binding, mode):
    if (binding, mode) == ("kafka", "binary"):
        attributes["datacontenttype"] = "application/json"  # The SDK raises KeyError if this is unset.
    module = conversion if binding == "http" else v1_kafka
    headers, *_, body = getattr(module, f"to_{mode}")(v1_http.CloudEvent(attributes, data))
    return headers, body


def main(api, binding, mode):
    encode = encode_with_core if api == "core" else encode_with_v1
    messages = []
    for event in json.load(sys.stdin):
        data = event.pop("data")
        if mode == "bytes":
            data = json.dumps(data).encode()
        messages.append(encode(event, data, binding, "binary" if mode == "binary" else "structured"))
    json.dump(messages, sys.stdout, default=bytes.decode)


if __name__ == "__main__":
    main(*sys.argv[1:])
