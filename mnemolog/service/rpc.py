"""Call a use case with serialized arguments and results, so that the call can cross threads and processes."""

from __future__ import annotations

import logging
import traceback
from typing import NamedTuple

from mnemolog.api import USER_ARGUMENT
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.errors import Damaged, Edited, Unavailable
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.rules import COMMAND_LIMIT
from mnemolog.service.context import Context
from mnemolog.service.errors import Failure, ServiceError
from mnemolog.service.models import parse_json_object
from mnemolog.service.services import Services
from mnemolog.service.streamed import encode_result

logger = logging.getLogger("mnemolog.gateway")  # Operators filter on this logger name.
_AWAY = "a store or worker is unreachable, rebuilding or lagging; try again shortly"
_EDITED = "some of this data was edited in the database directly, and is not shown; see /health/ready for what to do"


class RpcReply(NamedTuple):
    """The result as JSON, or the problem (RFC 9457) with its status. `retry_after` is in seconds."""

    status: int
    body: bytes
    retry_after: int | None = None


async def answer_call(services: Services, ctx: Context, operation: str, arguments: bytes) -> RpcReply:
    """Run a use case by name, with a JSON object of arguments. Errors are returned as replies, not raised."""
    ctx.request_bytes = len(arguments)
    if len(arguments) > COMMAND_LIMIT:
        error = ServiceError(
            Reason.TOO_LARGE, f"the call is longer than {COMMAND_LIMIT} bytes; split it into smaller calls"
        )
    else:
        try:
            fields = parse_json_object(arguments, operation)
            if USER_ARGUMENT in fields:
                ctx.narrow(fields.pop(USER_ARGUMENT))
            return RpcReply(200, await encode_result(await services.start(ctx, operation, fields)))
        except Exception as cause:  # noqa: BLE001 -- the caller gets an answer in any case
            error = explain_error(cause, operation, ctx.command_id)
    problem = error.to_problem()
    return RpcReply(problem["status"], canonical_json.dumps(problem), error.retry_after)


def explain_error(error: Exception, operation: str, command_id: str | None = None) -> ServiceError:
    """Convert an exception into the ServiceError for the caller. Any exception but a ServiceError is logged."""
    if isinstance(error, ServiceError):
        return error

    if not isinstance(error, Unavailable):
        # The message may contain a caller's text, so only the type and the traceback are logged.
        logger.error(
            "%s in %s:\n%s", type(error).__name__, operation, "".join(traceback.format_tb(error.__traceback__))
        )
        return ServiceError(Failure.BROKEN, "an internal error occurred; the server's log has the details")

    logger.warning("cannot serve %s at the moment: %s", operation, error)
    if command_id is None and isinstance(error, Damaged):
        # Use a long delay to stop clients from retrying.
        return ServiceError(Failure.AWAY, str(error), retry_after=3_600)
    if command_id is None:
        return ServiceError(Failure.AWAY, _EDITED if isinstance(error, Edited) else _AWAY)
    detail = f"command {command_id} was accepted, but cannot be read yet; do not retry it; read again shortly"
    return ServiceError(Failure.LATE, detail)
