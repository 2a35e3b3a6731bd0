"""The rules under which earlier releases decided commands."""

from dataclasses import fields

from mnemolog.domain.values.rules import Rules


def make_rules_of(release: str) -> Rules:
    """Return the default rules of a release. "0.0.0" stands for logs from before the first release."""
    version = tuple(map(int, release.split(".")))
    later = [rule for rule in fields(Rules) if rule.metadata and rule.metadata["release"] >= version]
    return Rules(**{rule.name: rule.metadata["value"] for rule in later})
