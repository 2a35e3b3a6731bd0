"""Sign commands with a key file from `mnemolog keys create --json` (ADR 0016).

1. Each command is signed by the key, and contains the grant that proves who the key belongs to.
2. Grants expire. If the file has a `url`, renewal starts halfway through the grant's lifetime and is retried every
   minute. Publishing only waits for renewal if the old grant has expired.
3. Signing requires the `cryptography` package (the `audit` extra).

A *grant* is a certificate stating that the key may sign for a given tenant and actor.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import quote

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.integrity.signatures import SigningKey, instant, read_grant, renewal_message, signed_headers
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.times import SECOND, to_text
from mnemolog.inputs.text_files import json_of
from mnemolog.producers.errors import Invalid, NotAllowed, Unavailable
from mnemolog.producers.server_connection import Credentials, RequestRefused, ServerConnection

_RETRY_MICROSECONDS = 60 * SECOND
RENEWING = "mnemolog-renewal"
"""The name of the thread that fetches a grant."""

Renew = Callable[["KeyFile"], str]
"""A callback that fetches a new grant for a key. Raises PublishError."""


class KeyFile:
    """A parsed key file, containing a signing key and its grant."""

    def __init__(self, document: object) -> None:
        """Parse `document`, the JSON of a key file. Raises Invalid with the reason."""
        try:
            fields: dict[str, Any] = dict(document)  # type: ignore[call-overload] # whatever it is: checked here
            self.id, self.tenant, self.actor, self.grant = (
                str(fields[name]) for name in ("id", "tenant", "actor", "grant")
            )
            self.url = str(fields.get("url") or "")
            self.key = SigningKey(bytes.fromhex(fields["key"]))
        except ImportError:
            message = "signing requires the cryptography package: pip install cryptography"
            raise Invalid(message) from None
        except (KeyError, ValueError, TypeError) as error:
            reason = f"it has no {error.args[0]}" if isinstance(error, KeyError) else "its key is not 32 bytes in hex"
            message = f"this is not a key file from `mnemolog keys create --json`: {reason}"
            raise Invalid(message) from None

        self.document = fields

    @classmethod
    def read(cls, file: str | Path) -> KeyFile:
        """Load a key file. Raises Invalid."""
        try:
            return cls(json_of(Path(file).read_bytes()))
        except (OSError, Malformed) as error:
            message = f"cannot read key file {file}: {error}; check its path and permissions"
            raise Invalid(message) from None


class Signer:
    """Signs commands on behalf of a key's actor. Thread-safe."""

    def __init__(self, key: KeyFile, *, renew: Renew | None = None, clock: Callable[[], int] | None = None) -> None:
        """Create a signer. `clock` returns the time in µs.

        `renew` fetches a new grant, and defaults to calling the server named in the key file. Raises Invalid if the
        grant is invalid, or does not match the key, tenant and actor in the file.
        """
        self._file = key
        self._renew: Renew | None = renew or (renewed if key.url else None)
        self._clock = clock or _read_clock
        self._lock = threading.Lock()
        self._renewing: threading.Thread | None = None
        self._renewal_failure: object = "the key file has no server URL for automatic renewal"
        self._expires_at = self._renew_at = self._last_attempt_at = 0
        self._accept_grant(key.grant)

    @property
    def tenant(self) -> str:
        """The tenant whose commands the key may sign."""
        return self._file.tenant

    @property
    def actor(self) -> str:
        """The actor for which the key signs."""
        return self._file.actor

    def headers(self, headers: Mapping[str, str], value: bytes) -> dict[str, str]:
        """Return the headers that sign a command. Raises NotAllowed without a valid grant."""
        now = self._clock()
        if now >= self._renew_at:
            self._renew_grant(now)
        return signed_headers(self._file.key, self._grant, headers, value, to_text(now))

    def _renew_grant(self, now: int) -> None:
        """Request the next grant, at most once a minute. If the current grant has expired, wait for the new one.

        Raises NotAllowed if there is still no valid grant.
        """
        with self._lock:
            if self._renew is not None and now >= self._renew_at and now - self._last_attempt_at >= _RETRY_MICROSECONDS:
                self._last_attempt_at = now
                self._renewing = threading.Thread(
                    target=self._fetch_grant, args=[self._renew], name=RENEWING, daemon=True
                )
                self._renewing.start()
            renewal_thread = self._renewing

        if now >= self._expires_at and renewal_thread is not None:
            renewal_thread.join()
        if now >= self._expires_at:
            message = (
                f"the grant for key {self._file.id} expired at {to_text(self._expires_at)}: {self._renewal_failure};"
                " renew it with `mnemolog keys renew`"
            )
            raise NotAllowed(message)

    def _fetch_grant(self, renew: Renew) -> None:
        try:
            self._accept_grant(renew(self._file))
        except Exception as error:  # noqa: BLE001 -- the error is raised when signing fails
            self._renewal_failure = error

    def _accept_grant(self, text: str) -> None:
        file = self._file
        grant = read_grant(text)
        expiry = None if grant is None else instant(grant.ends)
        if grant is None or expiry is None:
            message = f"cannot read the grant for key {file.id}; renew it with `mnemolog keys renew`"
            raise Invalid(message)
        if (grant.tenant, grant.actor, grant.key) != (file.tenant, file.actor, file.key.public):
            message = (
                f"the grant for key {file.id} does not match the key file's key, tenant or actor; renew it with"
                " `mnemolog keys renew`"
            )
            raise Invalid(message)

        now = self._clock()
        self._grant = text
        self._expires_at = expiry
        # Renewal is due halfway to the expiry, which leaves time for retries.
        self._renew_at = now + max(0, expiry - now) // 2


def spoken_as(signer: Signer, tenant: str, actor: str) -> tuple[str, str]:
    """Return the signing key's tenant and actor. Raises Invalid if the caller specified different ones."""
    if (tenant or signer.tenant, actor or signer.actor) != (signer.tenant, signer.actor):
        message = (
            f"the key can only sign for tenant {signer.tenant} as {signer.actor}; leave out tenant"
            " and actor, or use another key"
        )
        raise Invalid(message)
    return signer.tenant, signer.actor


def renewed(key: KeyFile, url: str = "") -> str:
    """Fetch a new grant for a key from a mnemolog server. Raises NotAllowed, Unavailable or Invalid."""
    server = ServerConnection(url or key.url, Credentials())
    timestamp = to_text(_read_clock())
    request = {
        "tenant": key.tenant,
        "time": timestamp,
        "signature": key.key.sign(renewal_message(key.tenant, key.id, timestamp)),
    }

    try:
        return str(server.ask(f"/keys/{quote(key.id, safe='')}/grant", canonical_json.dumps(request))["grant"])
    except RequestRefused as refusal:
        raise refusal.reason from None
    except (KeyError, TypeError):
        message = f"{url or key.url} does not look like a mnemolog server; check the URL"
        raise Unavailable(message) from None
    finally:
        server.close()


def _read_clock() -> int:
    return time.time_ns() // 1_000
