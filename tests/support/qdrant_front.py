"""An HTTP front for qdrant-client's local mode, so processes can share it when no Qdrant server is available.

It imitates one limit of strict mode, and a number of shards. It has only the routes that the adapter calls, and
passes the adapter's contract suite. Each write is in its folder before it is answered, so it can be killed like a
server. Run it as `python qdrant_front.py PORT FOLDER`.
"""

import json
import re
import sys
import threading
import warnings
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import numpy as np
from pydantic_core import to_jsonable_python
from qdrant_client import models
from qdrant_client.local import local_collection
from qdrant_client.local.payload_filters import calculate_payload_mask
from qdrant_client.local.qdrant_local import QdrantLocal

from mnemolog.projections.qdrant_index.client import REQUEST
from mnemolog.projections.vectors.points import OWNER


class ConflictError(Exception):
    """The collection exists already."""


class Front:
    """Translates requests into calls of the local mode, one at a time."""

    def __init__(self, folder):
        self._local = QdrantLocal(folder, force_disable_check_same_thread=True)
        self._lock = threading.Lock()
        self._request_ids = defaultdict(set)
        self._full_names = set()
        for name, collection in self._local.collections.items():
            self._skip_flushes(collection)
            self._request_ids[name] = {id_ for id_, at in collection.ids.items() if REQUEST in collection.payload[at]}

    def answer(self, method, path, body):
        """Handle a request, and return the status and JSON body."""
        if path in {"/", "/readyz"}:
            return 200, to_jsonable_python(self._local.info())
        with self._lock:
            try:
                result = self._call(method, path, body)
            except ConflictError:
                return 409, {"status": {"error": "the collection already exists"}}
            except ValueError as error:
                return 404 if "not found" in str(error) else 400, {"status": {"error": str(error)}}
            return 200, {"result": to_jsonable_python(result), "status": "ok", "time": 0}

    def _call(self, method, path, body):
        local = self._local
        routes = {
            "GET /aliases": local.get_aliases,
            "GET /cluster": lambda: {"status": "disabled"},
            "GET /collections": local.get_collections,
            "POST /collections/aliases": lambda: local.update_collection_aliases(
                models.ChangeAliasesOperation(**body).actions
            ),
        }
        if f"{method} {path}" in routes:
            return routes[f"{method} {path}"]()
        name, rest = re.fullmatch(r"/collections/([^/]+)(.*)", path).groups()
        routes = {
            "GET": lambda: local.get_collection(name),
            "PUT": lambda: self._create(name, models.CreateCollection(**body)),
            "PATCH": lambda: self._update(name, models.UpdateCollection(**body)),
            "DELETE": lambda: local.delete_collection(name),
            "GET/exists": lambda: {"exists": local.collection_exists(name)},
            "PUT/index": lambda: local.create_payload_index(name, **dict(models.CreateFieldIndex(**body))),
            "PUT/points": lambda: self._write(name, [{"upsert": body}])[0],
            "POST/points/delete": lambda: self._write(name, [{"delete": body}])[0],
            "POST/points/batch": lambda: self._write(name, body["operations"]),
            "POST/points": lambda: local.retrieve(name, body["ids"], body["with_payload"], body["with_vector"]),
            "POST/facet": lambda: local.facet(name, body["key"], limit=body["limit"]),
            "POST/points/count": lambda: local.count(name, models.CountRequest(**body).filter),
            "POST/points/scroll": lambda: self._scroll(name, models.ScrollRequest(**body)),
            "POST/points/query": lambda: self._query(name, models.QueryRequest(**body)),
        }
        return routes[method + rest]()

    def _create(self, name, request):
        if self._local.collection_exists(name):
            raise ConflictError
        self._local.create_collection(name, request.vectors, metadata=request.metadata)
        self._local.collections[name].config.shard_number = request.shard_number
        self._skip_flushes(self._local.collections[name])
        return True

    def _update(self, name, request):
        if request.vectors:  # Only record the setting, because local mode always keeps vectors in memory.
            self._local.collections[name].config.vectors.on_disk = request.vectors[""].on_disk
        if request.metadata:
            self._local.update_collection(name, metadata=request.metadata)
        if request.strict_mode_config:
            self._full_names.discard(name)
            if request.strict_mode_config.enabled:
                self._full_names.add(name)
        return True

    @staticmethod
    def _skip_flushes(collection):
        """Disable local mode's fsync after each point, which is not needed to survive a killed process."""
        collection.storage.storage.execute("PRAGMA synchronous=OFF")

    def _write(self, name, operations):
        for operation in operations:
            points = operation.get("upsert", {}).get("points", ())
            if points and name in self._full_names:
                message = "Bad request: Max points count limit of 1 reached!"
                raise ValueError(message)
            self._request_ids[name].update(point["id"] for point in points if REQUEST in point.get("payload", ()))
        return self._local.batch_update_points(name, models.UpdateOperations(operations=operations).operations)

    def _scroll(self, name, request):
        # Workers poll for requests several times a second. Local mode has no index, so scanning every point that often
        # would starve writes and searches.
        match (request.filter and request.filter.must) or ():
            case [models.FieldCondition(key=key, match=models.MatchAny(any=partitions))] if key == REQUEST:
                points = self._local.retrieve(name, sorted(self._request_ids[name]))
                wanted_ids = [point.id for point in points if point.payload.get(REQUEST) in partitions]
                return {"points": self._local.retrieve(name, wanted_ids[: request.limit], request.with_payload)}
        points, next_offset = self._local.scroll(
            name, request.filter, request.limit, None, request.offset, request.with_payload, request.with_vector
        )
        return {"points": points, "next_page_offset": next_offset}

    def _query(self, name, request):
        return self._local.query_points(
            name,
            query=request.query,
            query_filter=request.filter,
            limit=request.limit,
            with_payload=request.with_payload,
            with_vectors=request.with_vector,
            score_threshold=request.score_threshold,
        )


def filter_by_owner_first(payloads, payload_filter, ids_inv, deleted_per_vector):
    """Apply a filter only to the points of the owner that it requires, as a server's index would.

    The local mode takes 40 µs for each point. A search that waits for its vectors repeats its query, and would keep the
    workers from writing them.
    """
    conditions = (payload_filter and payload_filter.must) or ()
    matches = [condition.match for condition in conditions if getattr(condition, "key", None) == OWNER]
    if not matches or not isinstance(matches[0], models.MatchValue):
        return calculate_payload_mask(payloads, payload_filter, ids_inv, deleted_per_vector)

    owner = matches[0].value
    places = [at for at, payload in enumerate(payloads) if payload.get(OWNER) == owner]
    own_payloads, own_ids = [payloads[at] for at in places], [ids_inv[at] for at in places]
    own_deleted = {name: flags[places] for name, flags in deleted_per_vector.items()}
    mask = np.zeros(len(payloads), dtype=bool)
    mask[places] = calculate_payload_mask(own_payloads, payload_filter, own_ids, own_deleted)
    return mask


def serve(port, folder):
    local_collection.calculate_payload_mask = filter_by_owner_first
    front = Front(folder)

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def answer(self):
            body = json.loads(self.rfile.read(int(self.headers.get("content-length", 0))) or "{}")
            status, document = front.answer(self.command, self.path.partition("?")[0], body)
            content = json.dumps(document).encode()
            self.send_response(status)
            self.send_header("content-type", "application/json")
            self.send_header("content-length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        do_GET = do_PATCH = do_PUT = do_POST = do_DELETE = answer  # noqa: N815 -- the names that http.server calls

        def log_message(self, *_):
            pass

    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()


if __name__ == "__main__":
    warnings.simplefilter("ignore")  # Local mode warns that it does not need indexes.
    serve(int(sys.argv[1]), sys.argv[2])
