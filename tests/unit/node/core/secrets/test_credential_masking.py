"""What counts as a credential, and what stays readable."""

import shlex

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.core.secrets.credential_masking import MASK, KnownValues, check_unmasked, fits_mask, masked
from node.services.spec_diff import field_changes
from orca.errors import InvalidSpecError
from orca.model.spec.service import ContainerImage, ServiceSpec
from orca.specs.text_loader import load_text


def service(*command, **env):
    return ServiceSpec(name="web", source=ContainerImage(image="wordpress:6", command=command or None), env=env)


CREDENTIAL_NAMES = """
POSTGRES_PASSWORD PGPASSWORD MYSQL_PWD RABBITMQ_DEFAULT_PASS DBPASS ADMIN_PW SECRET_KEY SECRET_KEY_BASE APP_KEY apiKey
AWS_SECRET_ACCESS_KEY GITHUB_TOKEN WORDPRESS_NONCE_SALT NEO4J_AUTH RABBITMQ_ERLANG_COOKIE spring.datasource.password
database__connection__password JWT_SECRET_2 PASSWORD_DB DB_PASSWORD_USER TOKEN_GITHUB API_KEY_STRIPE
"""
READABLE = """
DOMAIN=example.com PORT=8000 MIGRATE=yes RELEASE=42 MYSQL_ALLOW_EMPTY_PASSWORD=yes DB_PASSWORD_FILE=/run/secrets/db
PASSWORD_MIN_LENGTH=12 TOKEN_TTL=3600 MAX_TOKENS=4096 SSL_KEY=/etc/ssl/web.key PWD=/srv POSTGRES_HOST_AUTH_METHOD=trust
KEYCLOAK_REALM=main PUBLIC_KEY=abcdef CACHE_BYPASS=images PROXY_PASS=http://web DB_PASSWORD=${secrets.db} AUTH=basic
URL=postgres://app:${secrets.db}@db/app URL=http://web:8000/users/a@b URL=ssh://git@host/repo DB_PASSWORD=
"""


@pytest.mark.parametrize("name", CREDENTIAL_NAMES.split())
def test_variable_is_masked_by_its_name(name):
    assert masked(service(**{name: "two words"})).env == {name: MASK}


@pytest.mark.parametrize("variable", READABLE.split())
def test_ordinary_variable_stays_readable(variable):
    name, _, value = variable.partition("=")
    assert masked(service(**{name: value})).env == {name: value}


@pytest.mark.parametrize("password", ["pw", "a@b/c+d=", "p%40ss"])
@pytest.mark.parametrize(
    "form",
    [
        "postgres://app:§@db:5432/app?owner=a@b",
        "redis://:§@one,redis://:§@two",
        "app:§@tcp(db:3306)/app",
        "jdbc:mysql://db/app?user=app&password=§&ssl=true",
        "host=db password=§ user=app",
        "Server=db;Pwd=§;Uid=app",
        '{"user": "app", "password": "§"}',
        "-Xmx1g -Ddb.password=§",
        "define('SMTP_PASS', '§');",
        "smtp:\n  password: §\n  port: 25",
    ],
)
def test_only_the_password_of_a_connection_string_is_masked(form, password):
    assert masked(service(SETTING=form.replace("§", password))).env == {"SETTING": form.replace("§", MASK)}


@pytest.mark.parametrize(
    "line",
    [
        "redis-server --requirepass § --appendonly yes",
        "mysqladmin ping -h db -p§",
        "redis-cli -a § ping",
        "app --db-password=§ -p 80",
        "curl -u admin:§ http://web",
        "curl -H 'Authorization: Bearer §' http://web",
        "env PGPASSWORD=§ psql -p 5432 --no-password app",
        "mysqladmin ping -p$MYSQL_PASSWORD",
        "mkdir -p /data",
    ],
)
def test_password_is_masked_in_arguments_and_in_a_shell_line(line):
    for split in (shlex.split, lambda text: ("sh", "-c", text)):
        assert masked(service(*split(line.replace("§", "pw")))) == service(*split(line.replace("§", MASK)))


@pytest.mark.parametrize("option", ["-p", "--password="])
def test_password_in_one_argument_may_have_any_character(option):
    assert masked(service("mysql", f"{option}a b;c&d", "shop")) == service("mysql", option + MASK, "shop")


def test_known_password_is_masked_in_any_spelling():
    known = KnownValues([service(PASSWORD='long/pass"word', PIN_PASSWORD="hunt")])
    text = 'a long%2Fpass%22word b long/pass\\"word -phunt hunter'
    assert known.mask_text(text) == f"a {MASK} b {MASK} -p{MASK} hunter"


def test_password_that_is_also_a_public_name_is_not_revealed_by_masking_that_name():
    shown = masked(service("wordpress", DB_USER="wordpress", DB_PASSWORD="wordpress"))
    assert shown == service("wordpress", DB_USER="wordpress", DB_PASSWORD=MASK)


def test_loader_declares_what_only_its_origin_marks_as_a_credential():
    variables = {
        "ADMIN_PASSWORD": "swordfish",
        "UNUSED_PASSWORD": "never-sent",
        "SITE": "shop2go4u.example.com",
        "RELEASE": "9f8a7b6c5d4e",
        "FLAVOR": "v1.2.3-rc1",
        "COLLATION": "utf8mb4_unicode_ci",
        "STARTED": "2026-01-02T03:04:05Z",
    }
    command = " ".join(f"${name}" for name in variables if name != "UNUSED_PASSWORD")
    text = f"services:\n  web:\n    image: web\n    env_file: web.env\n    command: run {command}\n"
    files = {"web.env": b"STRIPE=Zk4q9Hw2xT7b\nMODE=production\nDB_PASSWORD=named-already\n"}
    loaded = load_text(text, filename="compose.yaml", environment=variables, read_file=files.__getitem__)
    assert loaded.credentials == ("Zk4q9Hw2xT7b", "swordfish")


def test_diff_shows_that_a_password_changed():
    (change,) = field_changes(service(PASSWORD="first", TOKEN="same"), service(PASSWORD="second", TOKEN="same"))
    assert (change.key, change.before, change.after) == ("env.PASSWORD", f'"{MASK}"', f'"{MASK} (changed)"')


def test_masked_spec_is_rejected_with_each_field():
    with pytest.raises(InvalidSpecError) as raised:
        check_unmasked([masked(service("--password", "first", URL="a://b:second@c"))])
    assert [problem.key for problem in raised.value.problems] == ["services[0].env.URL", "services[0].source.command"]


FRAGMENTS = st.sampled_from(["--password", "=", " ", "'", '"', "a://b:", "@", "hunter22", "\x1f", "${secrets.db}", "é"])


@given(st.lists(st.lists(FRAGMENTS).map("".join), min_size=1))
def test_masking_changes_nothing_but_credentials(command):
    shown = masked(service(*command, PASSWORD="hunter22")).source.command
    assert fits_mask(command, shown)
    assert "hunter22" not in " ".join(shown)
    assert " ".join(shown).count("${secrets.db}") == " ".join(command).count("${secrets.db}")
