"""Check our pinned dependencies for known vulnerabilities with OSV (https://osv.dev).

Without a network, this prints a notice and succeeds, because `make check` must work offline.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import httpx

SERVICE = "https://api.osv.dev"
_PIN = re.compile(r"^([\w.-]+)==([^\s;]+)", re.MULTILINE)
_TIMEOUT_SECONDS = 10.0


def pins(constraints: str) -> Sequence[tuple[str, str]]:
    """Return the names and versions in a constraints file."""
    return sorted(set(_PIN.findall(constraints)))


def find_advisories(packages: Sequence[tuple[str, str]], service: str = SERVICE) -> Mapping[str, Sequence[str]]:
    """Return advisory ids for each affected package, keyed by `name version`.

    Raises httpx.HTTPError, or ValueError for an unexpected response, such as from a captive portal.
    """
    queries = [{"package": {"name": name, "ecosystem": "PyPI"}, "version": version} for name, version in packages]
    answer = httpx.post(f"{service}/v1/querybatch", json={"queries": queries}, timeout=_TIMEOUT_SECONDS)
    body = answer.raise_for_status().json()
    if not isinstance(body, dict) or "results" not in body:
        message = "the answer has no results"
        raise ValueError(message)
    results = body["results"]
    return {
        f"{name} {version}": [advisory["id"] for advisory in result["vulns"]]
        for (name, version), result in zip(packages, results, strict=True)
        if result.get("vulns")
    }


def main(root: Path, service: str = SERVICE) -> int:
    """Print the advisories, and return 1 if there are any."""
    packages = pins((root / "constraints.txt").read_text("utf-8"))
    try:
        advisories = find_advisories(packages, service)
    except (httpx.HTTPError, ValueError) as error:
        sys.stderr.write(f"Advisories are not checked: {service} cannot be asked ({type(error).__name__}).\n")
        return 0
    for name, identifiers in advisories.items():
        sys.stdout.write(
            f"{name}: {', '.join(f'https://osv.dev/vulnerability/{identifier}' for identifier in identifiers)}\n"
        )
    sys.stdout.write(f"{len(advisories)} of {len(packages)} pinned packages have known vulnerabilities.\n")
    return 1 if advisories else 0


if __name__ == "__main__":
    sys.exit(main(Path(__file__).parents[1]))
