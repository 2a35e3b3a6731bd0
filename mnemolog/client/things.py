"""An alias of `mnemolog.client.models`, kept for backward compatibility."""

from mnemolog.client.models import *  # noqa: F403 -- re-exported for compatibility
