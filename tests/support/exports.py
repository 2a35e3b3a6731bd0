"""Read a user's export from the views only, without the earlier versions from the log."""

from mnemolog.service.errors import ServiceError
from mnemolog.service.people.models import PersonRef
from tests.support.erasure.services import make_context, make_services


async def read_export(store, user, partitions=1):
    """Return the export of a user of the tenant `acme`, or an empty dict if nothing is stored."""
    services = make_services(None, None, store, partitions)
    try:
        streamed = await services.people.export(make_context(), PersonRef(user=user))
    except ServiceError as error:
        assert error.reason == "not-found"  # noqa: PT017 -- this is a helper, not a test
        return {}
    return (await streamed.parse()).model_dump()
