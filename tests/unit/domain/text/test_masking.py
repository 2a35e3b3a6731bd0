"""Secrets are masked, but code that only mentions secrets is not. All keys here are made up."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mnemolog.domain.chat.coding_agents import prepare_text
from mnemolog.domain.text.masking import mask_secrets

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
    ("docker login -u ann -p {}", "wint3r!now"),
    ("helm registry login registry.example -p '{}' --debug", "wint3r;now"),
    ("sshpass -p {} ssh shop", "wint3r!now"),
    ("mongosh --host db -u ann -p {} shop", "hunter22"),
    ("FROM scratch\nENV DB_PASSWORD {}\nRUN make", "correct horse"),
    ("ENV API_TOKEN {}", "wint3r!now"),
    ("machine example.org login ann password {}", "sunshine"),
    ("machine example.org\n  login ann\n  password {}\n", "sunshine"),
    ("Log in with password {} and try.", "wint3r!now"),
    ("password: {} now", "wint3r"),
    *(
        (f"{name}: {{}}", "Xk29!fjq77z")
        for name in ("Passwort", "DB-Kennwort", "Contraseña", "senha", "Hasło", "ПАРОЛЬ")
    ),
    *(
        (f"{name}: {{}}", "wint3r!now")
        for name in ("비밀번호", "root密码", "Mật khẩu", "รหัสผ่าน", "पासवर्ड", "كلمة المرور")
    ),
    *(
        ("password: {}", secret)
        for secret in ("Größe2026!übel", "Люди2026!", "ñandú€2026", "さくら2026!", "ab密码12345")
    ),
    ("Mot de passe\u00a0: {}.", "Été2026!x"),  # codespell:ignore
    ("Le mot de passe est « {} », merci.", "Été2026!x"),  # codespell:ignore
    ("Das Passwort ist {}, danke.", "Größe2026!übel"),
    ("Mein Passwort lautet: {}", "Größe2026!übel"),
    ("Contraseña de la base de datos: {}", "Invierno26!"),
    ("Passwort für root: {}", "Größe2026!übel"),
    ("パスワード: {}", "さくらさくら2026!"),
    ("Das Passwort steht in DB_PASS={}", "sunshine"),
    ("DB_PASS={}", "MeinPasswort"),
    ("DB_PASSWORT={}", "sonnenschein"),
    ('{{"contraseña": "{}"}}', "girasoles"),
    ("パスワード\uff1a{}", "Xk29!fjq77z"),
    ("パスワードは「{}」です。", "Xk29!fjq77z"),
    ("パスワードは{}です。", "Xk29!fjq77z"),
    ("数据库密码是{}\uff0c端口是5432", "Xk29!fjq77z"),
    ("비밀번호는 {}입니다.", "Xk29!fjq77z"),
    ("curl -s -u bob:{} example.org", "Tr0ub4dor&3"),
    ("mysqldump -h db -u root -p{} shop", "hunter2!"),
    ("curl -H 'Cookie: theme=dark; sessionid={}' example.org", f"{RANDOM}; csrf=Zq7x"),
    ("Set-Cookie: id={}; Path=/ lacks SameSite. Never allow that.", RANDOM),
    ("TELEGRAM_BOT={}", f"1234567890:AA{RANDOM}"),
    ("https://api.telegram.example/bot{}/getMe", f"1234567890:AA{RANDOM[:33]}"),
    ("DISCORD_TOKEN={}", f"MTAxMjM0.Gh7k2a.{RANDOM}"),
    ("SECRET_KEY='{}' # from Django", 'django-insecure-a8$k2(m9)"x #7'),
    ('JWT_SECRET="{}"', 'a8$k \\" 9'),
    ("JWT_SECRET={}", "$2b$10$k2(m9)Zq7x,"),
    ("SECRET_KEY_BASE={}\r\nPORT=80", "0f3a" * 16),
    ("APP_KEY={}", f"base64:{RANDOM}="),
    ("A_NAME_THAT_NO_LIST_HAS={}", RANDOM[:20]),
    ("clave_de_acceso: {}", RANDOM),
    ("API_SECRET={}", f"/{RANDOM}+/Zq7x="),
    ("API_TOKEN={}", f"ghp_{RANDOM}$and-more"),
    ("DB_PASS={} # the old one", "correct horse battery staple"),
    ("PORT=80\nDB_PASS={}\nDEBUG=1", "Tr0ub4dor and horses"),
    ("    POSTGRES_PASSWORD: {}\n", "correct horse"),
    ("- name: DB_PASSWORD\n  value: {}\n", "sunshine"),
    ("<password>{}</password>", "sunshine"),
    ("spring.datasource.password={}", "sunshine"),
    ("  password: {}", "hunter22"),
    ('$env:API_TOKEN = "{}"', "Zx81kdLq0aPp"),
    ("Server=db;User Id=sa;Password={};Encrypt=true", "Wint3r!now"),
    ("https://example.org/feed?token={}&page=2", "Zx81kdLq0aPp"),
    ("https://{}@git.example/shop", RANDOM),
    ("postgres://shop:{}@db.example/shop", "p4ss/w0rd!"),
    ("I set `DB_PASS={}`, and it fails.", "hunter2!"),
    ("I set DB_PASS={}. Never log it.", "hunter22"),
    ("The password is {} for now.", "Wint3r!now"),
    ("Use the key {}, please.", RANDOM),
    ('"A=1\\nDB_PASS={}\\nB=2"', "sunshine"),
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
    "mkdir -p build2024 && cargo test -p shop2core && git log -p HEAD~12",
    "docker run -u 1000 -p 127.0.0.1:80:80/tcp shop; psql -U ann -p 5432; docker login -u ann -p $TOKEN",
    "systemd-run --user --scope -p MemoryHigh=2500M make",
    'claude --user ann -p "fix 2 tests"',
    "ENV NODE_ENV production\nENV DB_PASSWORD ${DB_PASSWORD}\nSet the ENV DB_PASSWORD before the build.",
    "The login and password fields need a password reset, with password length 12.",
    "docker run --name mysql -p3306:3306 mysql",
    "The Set-Cookie: theme=dark header lacks SameSite. Never use localStorage for this.",
    "postgres://shop:${DB_PASS}@db/shop and postgres://user:<password>@db/shop",
    'forgotPassword: "/forgot-password", resetToken: "/users/:id/reset2"',
    "API_KEY=your-api-key-here\nDB_PASS=changeme\nSECRET=<secret>\nTOKEN=sk-...\nDB_PASSWORD=\nPORT=5432",
    "POSTGRES_PASSWORD: ${DB_PASSWORD}\nGITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}",
    "TOKEN=$(cat token.txt) GOOGLE_CREDENTIALS=./keys/shop.json PWD=/home/ann",
    "MODEL=claude-sonnet-4-5-20250929 CACHE_KEY=sessions-v2 MAX_TOKENS=4096 USE_PASSWORD=false",
    "GIT_SHA=3f786850e387550fdab836ed7e6dc881de23001b session_id: 6d8a4589-bdfd-43a7-9e68-973c7cf757ba",
    "--- PASS: TestReadsUtf8Files (0.00s)",
    "GITHUB_TOKEN: needed for a release",
    'password: "Must have 8 characters"',
    "password: z.string().min(8), token: randomUUID(), hasPassword: !!link.password",
    "connect(password=password, api_key=settings.key2)",
    "<li key={item.id}>{`/join?token=${invitation.token}`}</li>",
    "Passwort: mindestens 8 Zeichen. Das Passwort ist 12 Zeichen lang. La clave es 2026.",
    "パスワードは8文字以上にしてください。密码\uff1a至少8个字符。비밀번호는 8자 이상입니다.",
    '{"password": "Neues Passwort", "newPassword": "Contraseña"}',
    "密码是通过AES256加密的。Passwort zurücksetzen: https://example.org/reset2",
    "enclave: sgx2-prod!x",
    "Use bearer authentication-with-the-gateway",
]


@pytest.mark.parametrize(("frame", "secret"), SECRETS)
def test_only_the_secret_is_masked(frame, secret):
    assert mask_secrets(frame.format(secret)) == frame.format("[masked]")


@pytest.mark.parametrize("text", HARMLESS)
def test_harmless_text_is_not_masked(text):
    assert mask_secrets(text) == text


@given(st.lists(st.sampled_from([*HARMLESS, *(frame.format(secret) for frame, secret in SECRETS)])))
def test_masking_is_idempotent(texts):
    """An import compares masked texts to recognise messages that are already stored."""
    masked = mask_secrets("\n".join(texts))
    assert mask_secrets(masked) == masked


PIECES = [*"=:\"' \n;&#.(", "DB_PASS", "key", "A", "hunter2!", "is", RANDOM, f"ghp_{RANDOM}"]


@given(st.lists(st.sampled_from([*PIECES, *"\uff1a是「»é", "密码", "Passwort"])))
def test_masking_is_idempotent_for_arbitrary_input(pieces):
    masked = mask_secrets("".join(pieces))
    assert mask_secrets(masked) == masked


def test_truncating_a_long_text_keeps_both_ends_and_no_partial_secret():
    text = prepare_text(f"{'a ' * 24_985}ghp_{RANDOM} {'b ' * 500_000}\ud83d Why?")
    assert len(text) <= 100_000
    assert "ghp_" not in text
    assert text.endswith("b \ufffd Why?")
    assert prepare_text(text) == text


def test_a_long_run_of_assignments_is_masked_as_one_secret():
    assert mask_secrets("TOKEN=a1" * 10_000 + "(") == "TOKEN=[masked]"
