"""Connect to a Qdrant server, translate its errors, and manage the collection of each embedding model.

1. A deployment has one collection for each model and revision. The alias `…-memories` points to the one in use.
2. While the alias points to another model's collection, only a migration (`migration.py`) may create a new one.
3. Errors of the server or the network become Unavailable; a missing collection raises Missing.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

from qdrant_client import AsyncQdrantClient, models
from qdrant_client.common.client_exceptions import QdrantException
from qdrant_client.http.exceptions import ResponseHandlingException, UnexpectedResponse

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.embedding.model_files import identify_model
from mnemolog.projections.vectors.points import OWNER, TENANT, ModelMismatchError

GONE = "gone"
REQUEST = "request"
_OLDEST = (1, 17)
"""The first version with both conditional upserts and update-only writes."""
_SLUG = 80
_VACUUM = models.OptimizersConfigDiff(deleted_threshold=0.01, vacuum_min_vector_number=100)
"""Rewrite a segment once a hundredth of it is deleted; Qdrant's default is a fifth."""


class CollectionMissing(Unavailable):
    """The collection does not exist."""


@dataclass(frozen=True, slots=True)
class Collection:
    """The collection of one deployment and embedding model."""

    app: str
    model: str
    dimension: int
    shards: int = field(default=0, compare=False)
    replicas: int = field(default=0, compare=False)
    """Both count only when it is created; 0 is the server's default."""

    @property
    def name(self) -> str:
        """The collection's name: readable, and different for every model, revision and dimension."""
        digest = hashlib.sha256(f"{self.model}\n{self.dimension}".encode()).hexdigest()[:12]
        return f"{self.app}-{re.sub('[^A-Za-z0-9._-]+', '-', self.model)[:_SLUG]}-{digest}"

    @property
    def alias(self) -> str:
        """The alias that points to the deployment's collection in use, whatever its model."""
        return f"{self.app}-memories"


def connect(url: str, key: str | None = None, *, seconds: int = 30, **options: Any) -> AsyncQdrantClient:
    """Return a client that waits `seconds` for an answer. Nothing is sent yet. `options` are passed to httpx."""
    port = 443 if url.lower().startswith("https://") else 6333  # unless the URL names one
    # The client's own version check prints from a thread; `ensure` checks the version instead.
    return AsyncQdrantClient(url=url, port=port, api_key=key, timeout=seconds, check_compatibility=False, **options)


@contextmanager
def translate_errors() -> Iterator[None]:
    """Turn errors of a request into Unavailable or Missing."""
    try:
        yield
    except UnexpectedResponse as error:
        said = error.content.decode("utf-8", "replace")[:300]
        if error.status_code == HTTPStatus.NOT_FOUND:
            raise CollectionMissing(_describe_missing(said)) from error
        if error.status_code in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
            message = f"Qdrant refuses this key; MNEMOLOG_QDRANT_KEY must be a key with the right to write: {said}"
            raise Unavailable(message) from error
        message = f"Qdrant answers {error.status_code}: {said}"
        raise Unavailable(message) from error
    except ResponseHandlingException as error:
        message = f"Qdrant does not answer: {str(error.source) or type(error.source).__name__}"
        raise Unavailable(message) from error
    except QdrantException as error:
        message = f"Qdrant answers: {error}"
        raise Unavailable(message) from error
    except ValueError as error:  # how the client's local mode reports a missing collection
        if "not found" not in str(error):
            raise
        raise CollectionMissing(_describe_missing(str(error))) from error


def _describe_missing(said: str) -> str:
    return f"Qdrant has no collection for this embedding model; a vectors worker creates and fills it: {said}"


def require_completed(result: models.UpdateResult) -> None:
    """Raise Unavailable unless a write is completed."""
    if result.status != models.UpdateStatus.COMPLETED:
        message = f"Qdrant did not finish a write in time ({result.status}); it will be sent again"
        raise Unavailable(message)


async def ensure(client: AsyncQdrantClient, wanted: Collection) -> None:
    """Create the collection, its payload indexes and the alias, as far as they are missing.

    Raises ModelMismatchError if the collection in use belongs to another model, and there is no migration to this one.
    """
    with translate_errors():
        _check_version((await client.info()).version)
        named = await resolve_alias(client, wanted)
        if named not in {None, wanted.name} and not await client.collection_exists(wanted.name):
            message = (
                f"Qdrant's {wanted.alias} points to {named}, which has another embedding model than {wanted.model}: "
                "give every worker and gateway the same MNEMOLOG_MODEL, or run `mnemolog vectors migrate`"
            )
            raise ModelMismatchError(message)
        await _create(client, wanted)
        if named is None:
            await client.update_collection_aliases([_make_alias_operation(wanted)])


async def collections(client: AsyncQdrantClient, app: str) -> list[Collection]:
    """Return all collections of a deployment: the one in use, and those left by migrations."""
    found = []
    with translate_errors():
        for one in (await client.get_collections()).collections:
            if one.name.startswith(f"{app}-"):
                said = (await client.get_collection(one.name)).config.metadata or {}
                made = Collection(app, str(said.get("model")), int(said.get("dimension", 0)))
                if made.name == one.name:  # else it belongs to a deployment whose name begins with this one's
                    found.append(made)
    return found


async def resolve_collection(client: AsyncQdrantClient, wanted: Collection) -> Collection:
    """Return a model's collection under its original name: the model's folder may have another path now."""
    key = identify_model(wanted.model)
    if key == wanted.model:
        return wanted
    known = await collections(client, wanted.app)
    same = [one for one in known if (identify_model(one.model), one.dimension) == (key, wanted.dimension)]
    return wanted if wanted in same or not same else same[0]


async def prepare(client: AsyncQdrantClient, wanted: Collection) -> None:
    """Create the collection beside the one in use."""
    with translate_errors():
        _check_version((await client.info()).version)
        await _create(client, wanted)


async def resolve_alias(client: AsyncQdrantClient, wanted: Collection) -> str | None:
    """Return the name of the collection that the alias points to, or None."""
    with translate_errors():
        aliases = (await client.get_aliases()).aliases
    return {alias.alias_name: alias.collection_name for alias in aliases}.get(wanted.alias)


async def models_in(client: AsyncQdrantClient, app: str) -> Sequence[str]:
    """Return the model of the deployment's collection in use, if there is one. Raises Unavailable."""
    named = await resolve_alias(client, Collection(app, "", 0))
    if named is None:
        return ()
    with translate_errors():
        said = (await client.get_collection(named)).config.metadata or {}
    return (str(said.get("model")),)


async def count_from_now(client: AsyncQdrantClient, wanted: Collection) -> None:
    """Point the alias to this collection, in one step."""
    delete = models.DeleteAlias(alias_name=wanted.alias)
    with translate_errors():
        await client.update_collection_aliases(
            [models.DeleteAliasOperation(delete_alias=delete), _make_alias_operation(wanted)]
        )


async def drop_others(client: AsyncQdrantClient, wanted: Collection) -> list[str]:
    """Delete all collections of a deployment except one; return their names."""
    others = [one.name for one in await collections(client, wanted.app) if one != wanted]
    with translate_errors():
        for name in others:
            await client.delete_collection(name)
    return others


def _make_alias_operation(wanted: Collection) -> models.CreateAliasOperation:
    return models.CreateAliasOperation(
        create_alias=models.CreateAlias(collection_name=wanted.name, alias_name=wanted.alias)
    )


async def _create(client: AsyncQdrantClient, wanted: Collection) -> None:
    """Create the collection. Another worker may do the same at the same time, so every step can be repeated."""
    try:
        if not await client.collection_exists(wanted.name):
            await client.create_collection(
                wanted.name,
                vectors_config=models.VectorParams(size=wanted.dimension, distance=models.Distance.COSINE),
                shard_number=wanted.shards or None,
                replication_factor=wanted.replicas or None,
                optimizers_config=_VACUUM,
                metadata={"model": wanted.model, "dimension": wanted.dimension},
            )
    except UnexpectedResponse as error:
        if error.status_code != HTTPStatus.CONFLICT:
            raise
    keyword = models.KeywordIndexType.KEYWORD
    whole = models.IntegerIndexType.INTEGER
    for name, schema in (
        (TENANT, models.KeywordIndexParams(type=keyword, is_tenant=True)),
        (OWNER, models.KeywordIndexParams(type=keyword)),
        (REQUEST, models.IntegerIndexParams(type=whole, range=False, lookup=True)),
        (GONE, models.IntegerIndexParams(type=whole, range=True, lookup=False)),
    ):
        require_completed(await client.create_payload_index(wanted.name, name, schema, wait=True))


def _check_version(version: str) -> None:
    found = re.match(r"(\d+)\.(\d+)", version)
    if found is None or tuple(map(int, found.groups())) < _OLDEST:
        wanted = ".".join(map(str, _OLDEST))
        message = f"Qdrant {version} is too old: mnemolog needs conditional writes, which {wanted} introduced"
        raise Unavailable(message)
