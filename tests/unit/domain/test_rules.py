"""Audits can name the rules of every release, because facts refer to their rules by a hash."""

from dataclasses import fields

import pytest

from mnemolog.audit.verification.rederivation import candidates
from mnemolog.domain.values.rules import Rules

pytestmark = pytest.mark.unit
DEFAULT_HASHES = {
    "0.10.0": "2f7ee0caf8ae1a71499ecbd4c13b57193e73667d275dcd8f5ee27695c8bb383f",
    "0.9.0": "b75bb06e189e477c9bf5e110858d140565a51acdf3a9833217d8fe18ca9b058a",
    "0.8.0": "2b75223a2f73865bf9c36fb432d6d1eb17c24e241f7fb0ae5a91450abb76cd5c",
    "0.7.0": "2b75223a2f73865bf9c36fb432d6d1eb17c24e241f7fb0ae5a91450abb76cd5c",
    "0.6.0": "8f1569d27e29549763032edb26440e5ae3e5bb08852b23a59c13b3fdf7d6f17d",
    "0.5.0": "56c93a4d92c8977aa75457485e0478a26af06e4da13532dece975b421f0b6b8e",
    "0.4.0": "56c93a4d92c8977aa75457485e0478a26af06e4da13532dece975b421f0b6b8e",
    "0.3.0": "56c93a4d92c8977aa75457485e0478a26af06e4da13532dece975b421f0b6b8e",
    "0.2.0": "56c93a4d92c8977aa75457485e0478a26af06e4da13532dece975b421f0b6b8e",
    "e4da470": "21062be71db69a4a97b389544e8cf491943022e4802bfc328f2f6718d84ecb99",
    "f761e94": "21062be71db69a4a97b389544e8cf491943022e4802bfc328f2f6718d84ecb99",
    "fd3f048": "21062be71db69a4a97b389544e8cf491943022e4802bfc328f2f6718d84ecb99",
}
"""`Rules().hash`, as each release computes it."""


@pytest.mark.parametrize("release", DEFAULT_HASHES)
def test_an_audit_tries_the_rules_of_each_release(release):
    assert DEFAULT_HASHES[release] in {rules.hash for rules in candidates(Rules())}


def test_every_rule_that_is_on_by_default_names_the_last_release_without_it():
    assert [rule.name for rule in fields(Rules) if rule.default is True and not rule.metadata] == []
