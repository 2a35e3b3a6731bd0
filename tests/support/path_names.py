"""Repeat the name in `/people/NAME` in the header that the server requires, as mnemolog's own clients do."""

import re

from mnemolog.api import NAME_HEADER

_USER_IN_PATH = re.compile(r"(?:/for-user|/console/api)?/people/([^/?]*)")


def repeat_name(request):
    """Add the header to an httpx request. Pass this function as a client's `auth`."""
    if match := _USER_IN_PATH.match(request.url.raw_path.decode()):
        request.headers.setdefault(NAME_HEADER, match[1])
    return request
