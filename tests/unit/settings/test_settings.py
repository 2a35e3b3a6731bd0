"""Settings: their precedence, their validation, and errors that say what is wrong."""

from __future__ import annotations

import json
import os
from dataclasses import fields
from pathlib import Path
from typing import Any

import pytest

from mnemolog.cli.main import main
from mnemolog.gateway.auth.rate_limit import Limits
from mnemolog.settings.loading import load
from mnemolog.settings.reference import describe_settings
from mnemolog.settings.settings import SECRETS, BadConfiguration, Settings
from tests.support.certificates import Authority

pytestmark = pytest.mark.unit


@pytest.fixture(autouse=True)
def _bare(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("MNEMOLOG_")]:
        monkeypatch.delenv(name)


def test_unset_options_keep_the_defaults() -> None:
    assert load({"port": None, "data": None}) == Settings()


@pytest.mark.parametrize("name", ["chat_url", "embed_url", "extract_url"])
@pytest.mark.parametrize("space", [" ", "\r", "\t\n", "\xa0"])
def test_white_space_around_a_models_url_is_stripped(name: str, space: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(f"MNEMOLOG_{name.upper()}", f"{space}http://127.0.0.1:11434/v1{space}")
    others = {"extract_url": {"extract_model": "small"}, "embed_url": {"model": "api:small"}}.get(name, {})
    assert getattr(load(others), name) == "http://127.0.0.1:11434/v1"


def test_options_override_variables_and_variables_override_the_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "m.toml"
    file.write_text('port = 1\nhost = "file"\nlog_level = "error"\nnever = true\nwrite_wait = 2.5\n')
    monkeypatch.setenv("MNEMOLOG_PORT", "2")
    monkeypatch.setenv("MNEMOLOG_HOST", "variable")
    settings = load({"port": "3"}, file)
    assert (settings.port, settings.host, settings.log_level) == (3, "variable", "error")
    assert settings.never
    assert settings.rules().never_allowed
    assert settings.write_wait == 2.5


@pytest.mark.parametrize(
    ("variable", "value", "needs"),
    [
        ("MNEMOLOG_PORT", "eighty", "a whole number, not 'eighty'"),
        ("MNEMOLOG_PORT", "65536", "between 0 and 65535, not 65536"),
        ("MNEMOLOG_PORT", "-1", "between 0 and 65535, not -1"),
        ("MNEMOLOG_NO_AUTH", "maybe", "true or false, not 'maybe'"),
        ("MNEMOLOG_NEVER", "", "true or false, not ''"),
        ("MNEMOLOG_WRITE_WAIT", "long", "a number of seconds, not 'long'"),
        ("MNEMOLOG_COMMAND_DAYS", "1.5", "a whole number, not '1.5'"),
        ("MNEMOLOG_LOG_LEVEL", "loud", "debug, info, warning or error, not 'loud'"),
        ("MNEMOLOG_PROT", "8080", "is not a mnemolog setting"),
        ("MNEMOLOG_WRITE_WAIT", "nan", "seconds"),
        ("MNEMOLOG_WRITE_WAIT", "-1", "seconds"),
        ("MNEMOLOG_SEARCH_WAIT", "inf", "seconds"),
        ("MNEMOLOG_TOKEN_SECONDS", "0", "1 or more"),
        ("MNEMOLOG_COMMAND_DAYS", "0", "1 or more"),
        ("MNEMOLOG_QDRANT", "127.0.0.1:6333", "a URL like http://127.0.0.1:6333"),
        ("MNEMOLOG_CHAT_URL", "http://127.0.0.1:11434 /v1", "a URL like"),
        ("MNEMOLOG_CHAT_URL", "http://127.0.0.1:11434/v1 /", "a URL like"),
        ("MNEMOLOG_CHAT_URL", "http://127.0.0.1:11434/\tv1", "a URL like"),
    ],
)
def test_the_error_for_an_invalid_variable_states_the_expected_value(
    variable: str, value: str, needs: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(variable, value)
    with pytest.raises(BadConfiguration) as error:
        load({})
    assert variable in str(error.value)
    assert needs in str(error.value)


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("port = [1]\n", "port in "),
        ('no_auth = "maybe"\n', "no_auth in "),
        ("colour = 1\n", "colour in "),
        ("port = \n", "cannot be read"),
        ("\xff", "cannot be read"),
    ],
)
def test_the_error_for_an_invalid_file_names_the_file_and_the_setting(
    text: str, complaint: str, tmp_path: Path
) -> None:
    file = tmp_path / "m.toml"
    file.write_bytes(text.encode("latin-1"))
    with pytest.raises(BadConfiguration) as error:
        load({}, file)
    assert complaint in str(error.value)
    assert str(file) in str(error.value)


def test_a_missing_config_file_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(BadConfiguration, match=r"nowhere\.toml cannot be read"):
        load({}, tmp_path / "nowhere.toml")


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ("host = localhost", 'text needs quotes: name = "value"'),
        ("host = \u201clocalhost\u201d", "LEFT DOUBLE QUOTATION MARK"),
        ("port =\u00a08080", "NO-BREAK SPACE"),
        ("port: 8080", "each line is a setting: name = value"),
    ],
)
def test_a_toml_syntax_error_names_the_line_and_the_likely_cause(line: str, says: str, tmp_path: Path) -> None:
    """The line's content is not quoted, because it may be a secret."""
    file = tmp_path / "m.toml"
    file.write_text(f"# ours\n{line}\n", "utf-8")
    with pytest.raises(BadConfiguration, match=f"line 2, .*{says}") as refused:
        load({}, file)
    assert "localhost" not in str(refused.value)


def test_the_error_for_an_invalid_option_names_it_as_it_was_typed() -> None:
    with pytest.raises(BadConfiguration, match="--port must be a whole number, not 'x'"):
        load({"port": "x"})


def test_no_auth_is_refused_on_a_public_address_unless_explicitly_allowed() -> None:
    assert load({"no_auth": True}).no_auth
    with pytest.raises(BadConfiguration, match=r"MNEMOLOG_NO_AUTH would let anyone.*MNEMOLOG_NO_AUTH_ANYWHERE"):
        load({"no_auth": True, "host": "0.0.0.0"})  # noqa: S104 -- the point of the test
    assert load({"no_auth": True, "host": "0.0.0.0", "no_auth_anywhere": "1"}).no_auth_anywhere  # noqa: S104


def test_every_setting_is_described_with_its_variable_value_and_meaning() -> None:
    settings = Settings(port=4711)
    text = describe_settings(settings, as_json=False)
    values: dict[str, Any] = json.loads(describe_settings(settings, as_json=True))
    for known in fields(Settings):
        assert f"MNEMOLOG_{known.name.upper()}" in text
        assert known.name in values
    assert values["port"] == 4711
    assert "4711" in text


def test_a_secret_key_is_never_displayed() -> None:
    settings = Settings(qdrant_key="s3cret", token_key="5e" * 32)
    for shown in (
        describe_settings(settings, as_json=False),
        describe_settings(settings, as_json=True),
        repr(settings),
    ):
        assert "s3cret" not in shown
        assert "5e5e" not in shown


def test_all_errors_are_reported_together(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MNEMOLOG_PORT", "many")
    monkeypatch.setenv("MNEMOLOG_PROT", "1")
    with pytest.raises(BadConfiguration) as error:
        load({})
    assert len(str(error.value).splitlines()) == 2
    monkeypatch.undo()
    with pytest.raises(BadConfiguration) as error:
        load({"port": "-1", "log_level": "loud"})
    assert len(str(error.value).splitlines()) == 2


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ({"runtime": "kafka"}, "MNEMOLOG_KAFKA must name"),
        ({"qdrant_key": "k"}, "MNEMOLOG_QDRANT_KEY is set, but MNEMOLOG_QDRANT"),
        ({"signed_tenants": "acme"}, "MNEMOLOG_SIGNED_TENANTS needs MNEMOLOG_AUTHORITIES"),
        ({"authority_key": "0" * 64}, "MNEMOLOG_AUTHORITY_KEY needs MNEMOLOG_AUTHORITIES"),
        ({"authorities": "0" * 64 + ",abc"}, "must be 32 bytes in hex"),
        ({"authorities": "0" * 64, "authority_key": "x"}, "must be 32 bytes in hex"),
        ({"authorities": "0" * 64, "authority_key": "1" * 64}, "MNEMOLOG_AUTHORITY_KEY does not match any key in"),
        ({"grant_hours": "0"}, "MNEMOLOG_GRANT_HOURS must be 1 or more"),
    ],
)
def test_settings_that_contradict_each_other_are_refused(options: dict[str, str], named: str) -> None:
    with pytest.raises(BadConfiguration, match=named):
        load(options)


def test_a_secret_can_be_read_from_a_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Orchestrators mount secrets as files. Setting both the secret and its file is an error."""
    held = tmp_path / "secret"
    held.write_text("5e" * 32 + "\n")
    monkeypatch.setenv("MNEMOLOG_TOKEN_KEY_FILE", str(held))
    assert load({}).token_key == "5e" * 32
    monkeypatch.setenv("MNEMOLOG_TOKEN_KEY", "5e" * 32)
    with pytest.raises(BadConfiguration, match="MNEMOLOG_TOKEN_KEY and MNEMOLOG_TOKEN_KEY_FILE contradict") as error:
        load({})
    assert "5e5e" not in str(error.value)
    monkeypatch.delenv("MNEMOLOG_TOKEN_KEY")
    monkeypatch.setenv("MNEMOLOG_TOKEN_KEY_FILE", str(tmp_path / "nowhere"))
    with pytest.raises(BadConfiguration, match="MNEMOLOG_TOKEN_KEY_FILE must name a file"):
        load({})
    monkeypatch.setenv("MNEMOLOG_PORT_FILE", str(held))
    with pytest.raises(BadConfiguration, match="MNEMOLOG_PORT_FILE is not a mnemolog setting"):
        load({})


def test_a_password_in_a_url_is_masked() -> None:
    """The rest of the URL stays visible, for troubleshooting."""
    settings = Settings(
        redis="rediss://mnemolog:s3cret@redis:6380/0", audit_also="https://a:s3cret@b/x, kafka://k:9092/t"
    )
    for shown in (describe_settings(settings, as_json=False), describe_settings(settings, as_json=True)):
        assert "s3cret" not in shown
        assert "rediss://mnemolog:***@redis:6380/0" in shown
        assert "kafka://k:9092/t" in shown


def test_config_check_reports_errors_and_doubtful_settings(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("MNEMOLOG_RUNTIME", "kafka")
    assert main(["config", "check"]) == 2
    assert "MNEMOLOG_KAFKA must name" in capsys.readouterr().err
    monkeypatch.setenv("MNEMOLOG_KAFKA", "kafka:9092")
    assert main(["config", "check"]) == 0
    said = capsys.readouterr().out
    assert "note: MNEMOLOG_TOKEN_KEY is not set" in said
    assert said.endswith("the settings are valid\n")
    monkeypatch.setenv("OTEL_TRACES_EXPORTER", "carrier pigeon")
    assert main(["config", "check"]) == 2
    assert "OTEL_TRACES_EXPORTER must be otlp, console or none" in capsys.readouterr().err


@pytest.mark.parametrize(("runtime", "is_ignored"), [("embedded", True), ("kafka", False)])
def test_config_check_says_that_a_folder_ignores_the_token_key(monkeypatch, capsys, runtime, is_ignored):
    monkeypatch.setenv("MNEMOLOG_RUNTIME", runtime)
    if runtime == "kafka":
        monkeypatch.setenv("MNEMOLOG_KAFKA", "kafka:9092")
    monkeypatch.setenv("MNEMOLOG_TOKEN_KEY", "5e" * 32)
    assert main(["config", "check"]) == 0
    assert ("note: MNEMOLOG_TOKEN_KEY has no effect" in capsys.readouterr().out) == is_ignored


def test_every_secret_setting_is_left_out_of_repr() -> None:
    """Otherwise a traceback could reveal the secret."""
    known = {f.name: f for f in fields(Settings)}
    assert known.keys() >= SECRETS
    assert not [name for name in SECRETS if known[name].repr]


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ({"kafka": "kafka:9092,other:port"}, "MNEMOLOG_KAFKA must name Kafka's bootstrap servers, host:port"),
        ({"kafka": "kafka://kafka:9092"}, "MNEMOLOG_KAFKA must name Kafka's bootstrap servers, host:port"),
        ({"topic_prefix": "our topics/"}, "MNEMOLOG_TOPIC_PREFIX must be letters, digits, '.', '-' and '_'"),
        ({"redis": "redis://redis:port/0"}, "MNEMOLOG_REDIS must be a Redis URL"),
        ({"qdrant": "http://qdrant:port"}, "MNEMOLOG_QDRANT must be a URL like"),
        (
            {"kafka_sasl": "GSSAPI"},
            "SASL must be nothing, PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER",
        ),
        ({"kafka_sasl": "PLAIN", "kafka_user": "u"}, "MNEMOLOG_KAFKA_SASL needs MNEMOLOG_KAFKA_USER and"),
        ({"kafka_password": "p"}, "MNEMOLOG_KAFKA_SASL is not set"),
        (
            {"kafka_ca": "ca.pem"},
            "MNEMOLOG_KAFKA_CA: the connection is not encrypted, because MNEMOLOG_KAFKA_TLS is not true",
        ),
        ({"kafka_tls": True, "kafka_key": "k.pem"}, "MNEMOLOG_KAFKA_KEY needs MNEMOLOG_KAFKA_CERTIFICATE"),
        ({"kafka_tls": True, "kafka_ca": "/nowhere"}, "MNEMOLOG_KAFKA_CA must be a PEM certificate file"),
        (
            {"redis_ca": "ca.pem"},
            "MNEMOLOG_REDIS_CA: the connection is not encrypted, because MNEMOLOG_REDIS is not rediss://",
        ),
        ({"redis": "tcp://x"}, "MNEMOLOG_REDIS must be a Redis URL"),
        (
            {"redis": "rediss://x/0?ssl_cert_reqs=none"},
            "the option ssl_cert_reqs in the URL would override mnemolog's TLS settings",
        ),
        (
            {"redis": "rediss://a:b@x", "redis_user": "c"},
            "MNEMOLOG_REDIS contains a user or a password, and MNEMOLOG_REDIS_USER",
        ),
        ({"qdrant": "http://x", "qdrant_ca": "ca.pem"}, "MNEMOLOG_QDRANT_CA: the connection is not encrypted"),
    ],
)
def test_invalid_connection_settings_are_rejected(options: dict[str, object], named: str) -> None:
    with pytest.raises(BadConfiguration) as error:
        load(options)
    assert named in str(error.value)


@pytest.mark.parametrize("servers", ["kafka", "a:9092, b:9092,", "[::1]:9092,::1", "10.0.0.1:9092"])
def test_kafka_servers_are_accepted_in_the_forms_that_kafkas_clients_use(servers: str) -> None:
    assert load({"kafka": servers}).kafka == servers


def test_a_certificate_with_a_mismatched_key_is_rejected(tmp_path: Path) -> None:
    """TLS would not report the mismatch until the first connection."""
    authority = Authority(tmp_path)
    one, other = authority.client("one"), authority.client("other")
    given = {"redis": "rediss://x", "redis_ca": str(authority.ca), "redis_certificate": str(one.certificate)}
    assert load({**given, "redis_key": str(one.key)}).redis_key
    assert load({**given, "redis_certificate": str(one.both)}).redis_certificate
    with pytest.raises(
        BadConfiguration, match="MNEMOLOG_REDIS_CERTIFICATE and MNEMOLOG_REDIS_KEY must be matching PEM files"
    ):
        load({**given, "redis_key": str(other.key)})


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ({"oidc_issuer": "https://id"}, "MNEMOLOG_OIDC_ISSUER needs MNEMOLOG_OIDC_AUDIENCE"),
        ({"oidc_audience": "us"}, "MNEMOLOG_OIDC_AUDIENCE is set, but MNEMOLOG_OIDC_ISSUER is not set"),
        ({"oidc_client": "us"}, "MNEMOLOG_OIDC_CLIENT is set, but MNEMOLOG_OIDC_ISSUER is not set"),
        ({"oidc_client_secret": "s"}, "MNEMOLOG_OIDC_CLIENT_SECRET is set, but MNEMOLOG_OIDC_CLIENT is not set"),
        ({"oidc_scope": "email"}, "MNEMOLOG_OIDC_SCOPE must contain openid"),
        ({"oidc_issuer": "http://id", "oidc_audience": "us"}, "MNEMOLOG_OIDC_ISSUER must be an https:// address"),
        (
            {"oidc_issuer": "https://id", "oidc_audience": "us", "no_auth": True},
            "MNEMOLOG_NO_AUTH and MNEMOLOG_OIDC_ISSUER",
        ),
    ],
)
def test_unsafe_issuer_settings_are_rejected(options: dict[str, object], named: str) -> None:
    with pytest.raises(BadConfiguration) as error:
        load(options)
    assert named in str(error.value)


@pytest.mark.parametrize(
    "text", ["port = 8095", "MNEMOLOG_PORT = 8095", "Port = '8095'\r\n", "[mnemolog]\nport = 8095", "\ufeffport = 8095"]
)
def test_a_config_file_may_use_variable_names_for_settings(text: str, tmp_path: Path) -> None:
    """Users copy names from `config show`, and may save the file on Windows."""
    file = tmp_path / "m.toml"
    file.write_bytes(text.encode())
    assert load({}, file).port == 8095
    file.write_text("MNEMOLOG_PROT = 1")
    with pytest.raises(BadConfiguration, match=r"MNEMOLOG_PROT in .* did you mean port\?"):
        load({}, file)


def test_a_tilde_is_expanded_in_every_path_setting(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The shell does not expand `~` in `--data=~/x`, in a quoted variable, or in a file."""
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "key").write_bytes(b"\xef\xbb\xbf" + b"ab" * 32 + b"\r\n")
    monkeypatch.setenv("MNEMOLOG_TOKEN_KEY_FILE", "~/key")
    monkeypatch.setenv("MNEMOLOG_AUDIT_KEY", "~/audit")
    settings = load({"data": "~/x"})
    assert (settings.data, settings.audit_key) == (tmp_path / "x", str(tmp_path / "audit"))
    assert settings.shared_token_key() == b"\xab" * 32


def test_client_variables_are_not_rejected_as_unknown_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MNEMOLOG_URL", "http://127.0.0.1:8080")
    monkeypatch.setenv("MNEMOLOG_TOKEN", "t")
    assert load({}) == Settings()
    monkeypatch.setenv("MNEMOLOG_TOKENS", "t")
    with pytest.raises(BadConfiguration, match="MNEMOLOG_TOKENS is not a mnemolog setting"):
        load({})


@pytest.mark.parametrize(
    ("variable", "value"),
    [
        ("MNEMOLOG_QDRANT", "grpc://me:hunter2@qdrant:6333"),
        ("MNEMOLOG_OIDC_ISSUER", "http://me:hunter2@issuer.example"),
        ("MNEMOLOG_OIDC_KEYS", "http://me:hunter2@issuer.example/keys"),
        ("MNEMOLOG_TOKEN_KEY_FILE", "hunter2"),
        ("MNEMOLOG_TOKEN_KEY_FILE", "/hunter2/x+/y=="),
    ],
)
def test_no_error_quotes_a_secret(variable: str, value: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Secrets include a password in a URL, and a secret passed instead of its file name."""
    monkeypatch.setenv(variable, value)
    with pytest.raises(BadConfiguration, match=variable) as error:
        load({})
    assert "hunter2" not in str(error.value)


def test_the_default_rate_limit_allows_a_burst_of_a_thousand_requests() -> None:
    limits = Limits(Settings().tenant_rate, Settings().tenant_burst)
    assert not any(limits.throttle_request("acme", 0) for _ in range(1_000))
    assert any(limits.throttle_request("acme", 0) for _ in range(10_000))


def test_the_error_for_a_certificate_mentions_its_byte_order_mark(tmp_path: Path) -> None:
    """OpenSSL only reports that it found no certificate, even though the file visibly contains one."""
    file = tmp_path / "ca.pem"
    file.write_text("-----BEGIN CERTIFICATE-----", "utf-8-sig")
    with pytest.raises(BadConfiguration, match=r"ca\.pem is not a PEM file: it begins with a byte-order mark"):
        load({"redis": "rediss://r:1/0", "redis_ca": str(file)})


@pytest.mark.parametrize("name", ["REDIS", "QDRANT", "OIDC_ISSUER", "EXTRACT_URL"])
def test_the_error_for_an_unparsable_url_names_its_setting(run, monkeypatch, name):
    monkeypatch.setenv(f"MNEMOLOG_{name}", "redis://[x" if name == "REDIS" else "https://[x")
    refused = run("tokens", "list")
    assert (refused.code, f"MNEMOLOG_{name}" in refused.err) == (2, True)
