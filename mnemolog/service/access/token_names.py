"""Names of API tokens.

A token's name is its id, so it appears in every fact that the token writes, even after revocation. Erasure never
removes a fact's actor, so tokens must be named after programs rather than people.
"""

from __future__ import annotations

import re
from itertools import combinations_with_replacement

from mnemolog.projections.people import StorePeople
from mnemolog.service.errors import invalid_argument

_VALID_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,39}")
_REASON = "a token's name stays in the log when a user is erased"


async def make_token_id(people: StorePeople, tenant: str, name: str, user: str | None) -> str:
    """Return the token id for a name. Raises ServiceError if the name is invalid or may identify a person."""
    identifier = "-".join(name.split())
    if user is not None:
        message = f"must be omitted for a user's token: {_REASON}. The console shows it as this user's token"
    elif not _VALID_NAME.fullmatch(identifier):
        message = "must be up to 40 ASCII letters, digits, dots, hyphens or underscores, such as support-bot"
    elif person := await _find_person(people, tenant, identifier):
        message = f"refers to the user {person!r}, and {_REASON}: name it after the program that uses it"
    else:
        return identifier
    raise invalid_argument(message, "name")


async def _find_person(people: StorePeople, tenant: str, name: str) -> str | None:
    """Return a user whose name appears as whole words in `name`. Only the local part of an email address counts."""
    words = re.finditer(r"[A-Za-z0-9]+", name)
    runs = {name[first.start() : last.end()] for first, last in combinations_with_replacement(words, 2)}
    # Users are looked up by exact prefix, so try each likely spelling.
    runs |= {run.replace("-", separator) for run in runs for separator in " ."}
    runs |= {*map(str.lower, runs), *map(str.title, runs)}
    for run in sorted(runs):
        for prefix in (run, f"{run}@"):
            for person in await people.people(tenant, "", 1, prefix):
                if person.user.partition("@")[0] == run:
                    return person.user
    return None
