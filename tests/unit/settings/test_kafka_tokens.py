"""Tokens for Kafka are renewed in time, and MSK's are signed for the region in the settings."""

import base64
import os
from urllib.parse import parse_qs, urlsplit

import pytest

from mnemolog.domain.values.errors import Unavailable
from mnemolog.settings.checks import complaints
from mnemolog.settings.kafka_tokens import TokenCache, sign_for_msk
from mnemolog.settings.settings import Settings

pytestmark = pytest.mark.unit


def test_a_token_is_renewed_early_and_survives_a_failed_renewal():
    now, tokens = 0, ["second", "first"]

    def fetch():
        if not tokens:
            message = "the endpoint is down"
            raise Unavailable(message)
        return tokens.pop(), 100

    cache = TokenCache(fetch, lambda: now)
    for now, expected in ((0, "first"), (49, "first"), (50, "second"), (149, "second")):  # noqa: B007
        assert cache.get_token() == expected
    now = 150
    with pytest.raises(Unavailable, match="the endpoint is down"):
        cache.get_token()


def test_the_msk_token_is_a_request_signed_for_the_configured_region(monkeypatch, tmp_path):
    pytest.importorskip("aws_msk_iam_sasl_signer")
    for name in [name for name in os.environ if name.startswith(("AWS_", "BOTO_"))]:
        monkeypatch.delenv(name)
    for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "BOTO_CONFIG"):
        monkeypatch.setenv(name, str(tmp_path / "none"))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "MADEUP")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "made up, too")
    settings = Settings(kafka_sasl="OAUTHBEARER", kafka_aws_region="eu-west-1")
    assert not list(complaints(settings))
    token, lifetime = sign_for_msk(settings)
    query = parse_qs(urlsplit(base64.urlsafe_b64decode(token + "==").decode()).query)
    assert query["Action"] == ["kafka-cluster:Connect"]
    assert query["X-Amz-Credential"][0].split("/")[::2] == ["MADEUP", "eu-west-1", "aws4_request"]
    assert 800 < lifetime <= 900


@pytest.mark.parametrize(
    ("given", "complaint"),
    [
        ({"kafka_sasl": "OAUTHBEARER"}, "needs either"),
        ({"kafka_sasl": "OAUTHBEARER", "kafka_oauth_url": "https://login.example"}, "MNEMOLOG_KAFKA_USER"),
        ({"kafka_aws_region": "eu-west-1"}, "is not OAUTHBEARER"),
        ({"skip_facts": "812"}, "by partition and offset"),
    ],
)
def test_incomplete_settings_are_refused(given, complaint):
    assert complaint in " ".join(complaints(Settings(**given)))
