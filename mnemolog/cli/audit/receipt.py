"""`mnemolog audit prove-erasure`: check that erased data is gone from every store, and sign the result."""

from __future__ import annotations

import sys
from pathlib import Path

from mnemolog.audit import verifier
from mnemolog.cli.operator.audits import open_audit
from mnemolog.cli.terminal.output_file import require_writable, write_file
from mnemolog.service.audit.models import ErasedStream
from mnemolog.settings.settings import Settings


async def prove(settings: Settings, stream: str, event: int | None, out: Path | None) -> int:
    """Write the receipt, and return 1 if it reports any remaining data."""
    if out is not None:
        require_writable(out)  # Fail early, because the search may take minutes.
    async with open_audit(settings, None) as (audit, ctx):
        proof = await audit.prove_erasure(ctx, ErasedStream(stream=stream, event=event))
    text = verifier.canonical(proof.receipt).decode() + "\n"
    if out is None:
        sys.stdout.write(text)
    else:
        write_file(out, text)
    remains = proof.receipt["remains"]
    sys.stderr.writelines(f"{verifier.describe_remainder(remainder)}\n" for remainder in remains)
    sys.stderr.writelines(f"not searched: {place}\n" for place in proof.unseen)
    return 1 if remains else 0
