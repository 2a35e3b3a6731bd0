"""Connect to a Qdrant server, translate its errors, and manage the collection of each embedding model.

1. A deployment has one collection for each model and revision. The alias `…-memories` points to the one in use.
2. While the alias points to another model's collection, only a migration (`migration.py`) may create a new one.
3. Errors of the server or the network become Unavailable; a missing collection raises CollectionMissing.
4. The writes of a shard go through one of its live replicas, so all replicas apply them in the same order.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Any

from qdrant_client import AsyncQdrantClient, models
from qdrant_client.common.client_exceptions import QdrantException
from qdrant_client.http.exceptions import ResponseHandlingException, UnexpectedResponse

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.embedding.model_files import identify_model
from mnemolog.projections.vectors.points import OWNER, TENANT, IndexFull, ModelMismatchError

GONE = "gone"
REQUEST = "request"
REQUEST_IDS = 10_000
"""The maximum number of ids in a request. They take 390 kB, which is within a proxy's usual limit."""
_ORDERING = models.WriteOrdering.MEDIUM
"""`STRONG` ordering would keep using a shard's leader even while that node is down."""
_OLDEST_VERSION = (1, 17)
"""The first Qdrant version that supports both conditional upserts and update-only writes."""
_SLUG_CHARACTERS = 80
_VACUUM = models.OptimizersConfigDiff(deleted_threshold=0.01, vacuum_min_vector_number=100)
"""Rewrite a segment once 1% of it is deleted. Qdrant's default is 20%."""


class CollectionMissing(Unavailable):
    """The collection does not exist."""


class RequestTooLarge(Unavailable):
    """A proxy has refused a request because of its size."""


@dataclass(frozen=True, slots=True)
class Collection:
    """The collection of one deployment and embedding model."""

    app: str
    model: str
    dimension: int
    shards: int = field(default=0, compare=False)
    replicas: int = field(default=0, compare=False)
    """`shards` and `replicas` apply only when the collection is created; 0 means the server's default."""
    on_disk: bool = field(default=False, compare=False)
    """Whether the server must keep the vectors on disk. They stay exact, so search results do not change."""

    @property
    def name(self) -> str:
        """A readable name that is unique for each model, revision and dimension."""
        digest = hashlib.sha256(f"{self.model}\n{self.dimension}".encode()).hexdigest()[:12]
        return f"{self.app}-{re.sub('[^A-Za-z0-9._-]+', '-', self.model)[:_SLUG_CHARACTERS]}-{digest}"

    @property
    def alias(self) -> str:
        """The alias for the deployment's active collection, regardless of the model."""
        return f"{self.app}-memories"


def connect(url: str, key: str | None = None, *, seconds: int = 30, **options: Any) -> AsyncQdrantClient:
    """Return a client with a timeout of `seconds`. Nothing is sent yet. `options` are passed to httpx."""
    # The default port, used if the URL does not specify one.
    port = 443 if url.lower().startswith("https://") else 6333
    # The client's own version check prints from a thread; `ensure` checks the version instead.
    options["check_compatibility"] = False
    # This stops the client from scanning every number in a request for texts to embed. We never send texts.
    options["cloud_inference"] = True
    client = AsyncQdrantClient(url=url, port=port, api_key=key, timeout=seconds, **options)
    client.http.client.add_middleware(_release_stream)
    return client


async def _release_stream(request: Any, send: Callable[[Any], Awaitable[Any]]) -> Any:
    """Send a request, and break the reference cycle between httpx's response and its stream.

    The cycle would keep megabytes of vectors alive until the next garbage collection, which is rare in a server.
    """
    response = await send(request)
    response.stream = None  # The body has already been read.
    return response


@contextmanager
def translate_errors() -> Iterator[None]:
    """Turn errors of a request into Unavailable or CollectionMissing."""
    try:
        yield
    except UnexpectedResponse as error:
        detail = _read_detail(error)
        if error.status_code == HTTPStatus.NOT_FOUND:
            raise CollectionMissing(_describe_missing(detail)) from error
        if error.status_code in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
            message = f"Qdrant rejected the API key; MNEMOLOG_QDRANT_KEY must be a key with write access: {detail}"
            raise Unavailable(message) from error
        if error.status_code == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
            message = "a proxy in front of Qdrant refused a request as too large (413); let it pass bodies of 1 MiB"
            raise RequestTooLarge(message) from error
        message = f"Qdrant returned {error.status_code}: {detail}"
        raise Unavailable(message) from error
    except ResponseHandlingException as error:
        message = f"Qdrant is not responding: {str(error.source) or type(error.source).__name__}"
        raise Unavailable(message) from error
    except QdrantException as error:
        message = f"Qdrant returned an error: {error}"
        raise Unavailable(message) from error
    except ValueError as error:  # The client's local mode raises this for a missing collection.
        if "not found" not in str(error):
            raise
        raise CollectionMissing(_describe_missing(str(error))) from error


def _read_detail(error: UnexpectedResponse) -> str:
    """Return the server's error message without the timing, so that a persistent error is logged only once."""
    return error.content.decode("utf-8", "replace").partition(',"time":')[0][:300]


def _describe_missing(detail: str) -> str:
    return f"Qdrant has no collection for this embedding model; a vectors worker creates and fills it: {detail}"


def require_completed(result: models.UpdateResult) -> None:
    """Raise Unavailable unless a write is completed."""
    if result.status != models.UpdateStatus.COMPLETED:
        message = f"Qdrant did not finish a write in time ({result.status}); it will be sent again"
        raise Unavailable(message)


async def upsert(client: AsyncQdrantClient, collection: Collection, writes: Sequence[models.PointsList]) -> None:
    """Write lists of points in order, and wait until they are applied. Raises IndexFull, or else Unavailable."""
    operations = [models.UpsertOperation(upsert=points) for points in writes]
    with translate_errors():
        try:
            results = await client.batch_update_points(collection.name, operations, wait=True, ordering=_ORDERING)
        except UnexpectedResponse as error:
            if not _is_full(error):
                raise
            message = f"Qdrant is rejecting new points, so only erasures continue: {_read_detail(error)}"
            raise IndexFull(message) from error

    for result in results:
        require_completed(result)


def _is_full(error: UnexpectedResponse) -> bool:
    """Return whether a write was rejected for lack of space.

    Qdrant returns 400 in strict mode and 507 for an exceeded quota. A full disk, or a quota error forwarded by another
    node, returns 500 and is recognised by its message.
    """
    if error.status_code in {HTTPStatus.BAD_REQUEST, HTTPStatus.INSUFFICIENT_STORAGE}:
        return True
    return b"No space left" in error.content or b"Insufficient storage" in error.content


async def delete(client: AsyncQdrantClient, collection: Collection, points: Sequence[str] | models.Filter) -> None:
    """Delete points by their ids or by a filter, and wait until that is applied. Raises Unavailable."""
    selectors = [points] if isinstance(points, models.Filter) else split_ids(points)
    with translate_errors():
        for selector in selectors:
            require_completed(await client.delete(collection.name, selector, wait=True, ordering=_ORDERING))


def split_ids(identifiers: Sequence[str]) -> list[list[models.ExtendedPointId]]:
    """Split ids into lists that each fit in a request."""
    return [list(identifiers[start : start + REQUEST_IDS]) for start in range(0, len(identifiers), REQUEST_IDS)]


async def explain_single_copy(client: AsyncQdrantClient, collection: Collection) -> str:
    """Return a warning if the collection is on a cluster but has no replicas. Otherwise, or if unsure, return ""."""
    try:
        with translate_errors():
            nodes = len(getattr(await client.cluster_status(), "peers", ()))
            copies = (await client.get_collection(collection.name)).config.params.replication_factor or 1
    except (Unavailable, NotImplementedError):  # The client's local mode does not implement the cluster API.
        return ""

    if nodes <= 1 or copies > 1:
        return ""
    return (
        f"Qdrant has {nodes} nodes, but only a single copy of each shard of {collection.name}, "
        "so one dead node stops search by meaning and the erasure of vectors. "
        "Restart the workers with MNEMOLOG_QDRANT_REPLICAS=2 or more, then delete the collection; "
        "they will rebuild it"
    )


async def ensure(client: AsyncQdrantClient, collection: Collection) -> None:
    """Create the collection, its payload indexes and the alias if they are missing.

    Raises ModelMismatchError if the collection in use belongs to another model, and there is no migration to this one.
    """
    with translate_errors():
        _check_version((await client.info()).version)
        active_name = await resolve_alias(client, collection)
        if active_name not in {None, collection.name} and not await client.collection_exists(collection.name):
            message = (
                f"Qdrant's {collection.alias} points to {active_name}, which has a different embedding model than "
                f"{collection.model}: give every worker and gateway the same MNEMOLOG_MODEL, "
                "or run `mnemolog vectors migrate`"
            )
            raise ModelMismatchError(message)
        await _create(client, collection)
        if active_name is None:
            await client.update_collection_aliases([_make_alias_operation(collection)])


async def collections(client: AsyncQdrantClient, app: str) -> list[Collection]:
    """Return all of a deployment's collections, including those left behind by migrations."""
    own_collections = []
    with translate_errors():
        for description in (await client.get_collections()).collections:
            if description.name.startswith(f"{app}-"):
                metadata = (await client.get_collection(description.name)).config.metadata or {}
                collection = Collection(app, str(metadata.get("model")), int(metadata.get("dimension", 0)))
                # Skip other deployments whose names start with the same prefix.
                if collection.name == description.name:
                    own_collections.append(collection)
    return own_collections


async def resolve_collection(client: AsyncQdrantClient, collection: Collection) -> Collection:
    """Find a model's existing collection, even if the model's folder has since moved."""
    key = identify_model(collection.model)
    if key == collection.model:
        return collection
    existing = await collections(client, collection.app)
    matches = [
        candidate
        for candidate in existing
        if (identify_model(candidate.model), candidate.dimension) == (key, collection.dimension)
    ]
    return collection if collection in matches or not matches else replace(collection, model=matches[0].model)


async def prepare(client: AsyncQdrantClient, collection: Collection) -> None:
    """Create a new collection alongside the active one."""
    with translate_errors():
        _check_version((await client.info()).version)
        await _create(client, collection)


async def resolve_alias(client: AsyncQdrantClient, collection: Collection) -> str | None:
    """Return the name of the collection that the alias points to, or None."""
    with translate_errors():
        aliases = (await client.get_aliases()).aliases
    return {alias.alias_name: alias.collection_name for alias in aliases}.get(collection.alias)


async def models_in(client: AsyncQdrantClient, app: str) -> Sequence[str]:
    """Return the model of the active collection, if there is one. Raises Unavailable."""
    active_name = await resolve_alias(client, Collection(app, "", 0))
    if active_name is None:
        return ()
    with translate_errors():
        metadata = (await client.get_collection(active_name)).config.metadata or {}
    return (str(metadata.get("model")),)


async def switch_alias(client: AsyncQdrantClient, collection: Collection) -> None:
    """Point the alias to this collection, atomically."""
    old_alias = models.DeleteAlias(alias_name=collection.alias)
    with translate_errors():
        await client.update_collection_aliases(
            [models.DeleteAliasOperation(delete_alias=old_alias), _make_alias_operation(collection)]
        )


async def drop_others(client: AsyncQdrantClient, collection: Collection) -> list[str]:
    """Delete all collections of a deployment except one and return their names."""
    names = [candidate.name for candidate in await collections(client, collection.app) if candidate != collection]
    with translate_errors():
        for name in names:
            await client.delete_collection(name)
    return names


def _make_alias_operation(collection: Collection) -> models.CreateAliasOperation:
    return models.CreateAliasOperation(
        create_alias=models.CreateAlias(collection_name=collection.name, alias_name=collection.alias)
    )


async def _create(client: AsyncQdrantClient, collection: Collection) -> None:
    """Create the collection and its payload indexes. Each step is idempotent, since workers may race.

    If the collection exists, its vectors are moved to disk where that is configured.
    """
    try:
        if not await client.collection_exists(collection.name):
            await client.create_collection(
                collection.name,
                vectors_config=models.VectorParams(
                    size=collection.dimension, distance=models.Distance.COSINE, on_disk=collection.on_disk or None
                ),
                shard_number=collection.shards or None,
                replication_factor=collection.replicas or None,
                optimizers_config=_VACUUM,
                metadata={"model": collection.model, "dimension": collection.dimension},
            )
        elif collection.on_disk:
            await _move_vectors_to_disk(client, collection)
    except UnexpectedResponse as error:
        if error.status_code != HTTPStatus.CONFLICT:
            raise

    # Recreating an existing index is still a cluster-wide change, which would block on a dead node.
    indexed_fields = (await client.get_collection(collection.name)).payload_schema
    keyword = models.KeywordIndexType.KEYWORD
    integer = models.IntegerIndexType.INTEGER
    for name, schema in (
        (TENANT, models.KeywordIndexParams(type=keyword, is_tenant=True)),
        (OWNER, models.KeywordIndexParams(type=keyword)),
        (REQUEST, models.IntegerIndexParams(type=integer, range=False, lookup=True)),
        (GONE, models.IntegerIndexParams(type=integer, range=True, lookup=False)),
    ):
        if name not in indexed_fields:
            require_completed(await client.create_payload_index(collection.name, name, schema, wait=True))


async def _move_vectors_to_disk(client: AsyncQdrantClient, collection: Collection) -> None:
    """Ask the server to move a collection's vectors to disk in the background."""
    vectors = (await client.get_collection(collection.name)).config.params.vectors
    if isinstance(vectors, models.VectorParams) and not vectors.on_disk:
        await client.update_collection(collection.name, vectors_config={"": models.VectorParamsDiff(on_disk=True)})


def _check_version(version: str) -> None:
    match = re.match(r"(\d+)\.(\d+)", version)
    if match is None or tuple(map(int, match.groups())) < _OLDEST_VERSION:
        oldest = ".".join(map(str, _OLDEST_VERSION))
        message = (
            f"Qdrant {version} is too old: mnemolog needs conditional writes, which {oldest} introduced; upgrade Qdrant"
        )
        raise Unavailable(message)
