"""Parse an option that takes a time or a position in the log."""

from __future__ import annotations

import re
import sys

from mnemolog.audit.past.epochs import has_epoch, is_time_of_day
from mnemolog.audit.past.state_at import Moment
from mnemolog.cli.operator.deployment import open_audit_log
from mnemolog.cli.terminal.moments import instant
from mnemolog.domain.values.records import Position
from mnemolog.settings.settings import Settings

_POSITION = re.compile(r"\d+:\d+")  # epoch and offset, such as 0:17


async def resolve_moment(settings: Settings | None, option: str, text: str, *, until: bool = False) -> Moment:
    """Parse an option's value as a log position or a time. Raises BadConfiguration.

    `14:30` is read as a time, unless the log has an epoch 14. `settings` is None if the log is on a server, where we
    cannot check that. The interpretation is printed to stderr.
    """
    text = text.strip()
    if not _POSITION.fullmatch(text):
        return Moment(time=instant(option, text, until=until))

    position = Position.parse(text)
    if is_time_of_day(text):
        if settings is None:
            return Moment(time=instant(option, text, until=until))
        async with open_audit_log(settings) as audit_log:
            if not await has_epoch(audit_log.log, audit_log.partitions, position.epoch):
                return Moment(time=instant(option, text, until=until))
        sys.stderr.write(f"{option} {text}: read as a position in the log; for the time of day, write {text}:00\n")
    return Moment(position=position)
