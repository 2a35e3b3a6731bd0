"""Secrets are masked, and code that only speaks of secrets is not. All keys here are made up."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mnemolog.domain.coding_agents import prepare_text
from mnemolog.domain.masking import mask_secrets

pytestmark = pytest.mark.unit

RANDOM = "Zq7x" * 10
BEGIN, END = (f"-----{word} OPENSSH PRIVATE KEY-----" for word in ("BEGIN", "END"))
PREFIXES = ("sk-ant-api03-", "sk-proj-", "sk-", "sk_live_", "ghp_", "github_pat_", "glpat-", "AIza", "xoxb-", "hf_")
SECRETS = [
    *(("use {} here", prefix + RANDOM) for prefix in PREFIXES),
    ("密钥是{}。", f"ghp_{RANDOM}"),
    ('"first\\n{}"', f"ghp_{RANDOM}"),
    ("id {}.", "AKIA" + "Q7XZ" * 4),
    ("cookie: {};", f"eyJ{RANDOM}.eyJ{RANDOM}.{RANDOM}"),
    ("postgres://shop:{}@db.example/shop", "p@ss:word"),
    ("rediss://:{}@cache.example:6380/0", "7h/Qx+2b/Lw="),
    ("curl -H 'Authorization: Bearer {}' example.org", RANDOM),
    ("AWS_SECRET_ACCESS_KEY={}\n", f"{RANDOM}/+"),
    ("export MNEMOLOG_TOKEN={}", f"{RANDOM}-_"),
    ('{{"apiKey": "{}"}}', RANDOM),
    ("DB_PASSWORD={} make", "hunter2!"),
    ('password = "{}"', "hunter2!"),
    ('{{"client_secret": "{}"}}', "Zx81kdLq0aPp"),
    ("WEBHOOK_SECRET={} npm start", "Zx81kd!q0"),
    ('os.environ["API_KEY"] = "{}"', "Zx81kdLq0aPp"),
    ('api_key: str = "{}"', "Zx81kdLq0aPp"),
    ('password := "{}"', "Zx81kdLq0aPp"),
    ("'password' => '{}',", "Zx81kdLq0aPp"),
    ("**API_KEY:** `{}`", "Zx81kdLq0aPp"),
    ('{{\\"password\\": \\"{}\\"}}', "Zx81kdLq0aPp"),
    ("define('DB_PASSWORD', '{}');", RANDOM),
    ("ENV API_KEY {}", RANDOM),
    ("password: {}\n", f"a&{RANDOM}"),
    ('{{"client_secret": "{}"}}', f"Ab18Q~k2Lq.{RANDOM[:29]}"),
    ("docker login --password {} registry.example", "Abc12345xyz"),
    ("tool --auth-token={} run", "Abc12345xyz"),
    ("curl -s -u bob:{} example.org", "Tr0ub4dor&3"),
    ("mysqldump -h db -u root -p{} shop", "hunter2!"),
    ("curl -H 'Cookie: theme={}' example.org", f"dark; sessionid={RANDOM}"),
    ("my key:\n{}\nWhy does it fail?", f"{BEGIN}\n{RANDOM}\n{RANDOM}\nZq==\n{END}"),
    ('"{}\\n"', f"{BEGIN}\\n{RANDOM}\\nZq==\\n{END}"),
    ("{}\n\nThat was cut off.", f"{BEGIN}\n{RANDOM}"),
]
HARMLESS = [
    "git show 3f786850e387550fdab836ed7e6dc881de23001b",
    "the task-management-and-planning-board-of-the-team, sk-learn",
    "token = read_token_from_file2(path)",
    "secret = settings_of_version2.secret",
    "password: str = field(default=None)",
    'DB_PASSWORD="${DB_PASSWORD}"',
    "http://localhost:8080/users/@me and git@example.org:shop.git",
    "http://localhost:4873/react@18, http://host:PORT/users/ann@example.org, file://C:/Users/ann@work",
    f"A key begins with {BEGIN}, I think.",
    "token: Uint8Array = read()",
    'token = "identifier"',
    'fields = ["password", "address_line_number1"]',
    "token => token2.trim()",
    "ENV API_KEY $API_KEY_OF_VERSION_2",
    "login --password $PASSWORD1 --token --verbose2 --password-stdin",
    "curl -u bob:$PASSWORD example.org",
    "curl example.org && docker run -u 1000:1000 shop",
    "mysql -u root -p shop",
    "docker run --name mysql -p3306:3306 mysql",
    "Use bearer authentication-with-the-gateway",
]


@pytest.mark.parametrize(("frame", "secret"), SECRETS)
def test_only_the_secret_is_masked(frame, secret):
    assert mask_secrets(frame.format(secret)) == frame.format("[masked]")


@pytest.mark.parametrize("text", HARMLESS)
def test_other_texts_stay(text):
    assert mask_secrets(text) == text


@given(st.lists(st.sampled_from([*HARMLESS, *(frame.format(secret) for frame, secret in SECRETS)])))
def test_masking_twice_changes_nothing(texts):
    """An import recognises a stored message by masking both."""
    masked = mask_secrets("\n".join(texts))
    assert mask_secrets(masked) == masked


def test_a_long_text_keeps_its_ends_and_no_half_of_a_secret():
    text = prepare_text(f"{'a ' * 24_985}ghp_{RANDOM} {'b ' * 500_000}\ud83d Why?")
    assert len(text) <= 100_000
    assert "ghp_" not in text
    assert text.endswith("b \ufffd Why?")
    assert prepare_text(text) == text


def test_a_long_run_of_assignments_is_one_secret():
    """Rejecting it for the bracket at its end, again for each assignment, would take quadratic time."""
    assert mask_secrets("TOKEN=a1" * 10_000 + "(") == "TOKEN=[masked]("
