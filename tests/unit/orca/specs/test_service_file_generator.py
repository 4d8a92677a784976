"""Service files generated from sentences are always valid."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orca.errors import InvalidRequestError
from orca.model.spec.service import ContainerImage, ExecCheck, ServiceSpec, TcpCheck
from orca.model.units import parse_bytes
from orca.specs.image_catalog import CATALOG, NAMES
from orca.specs.project_validation import check_services
from orca.specs.service_file_generator import Generated, generate


def made(sentence: str) -> ServiceSpec:
    found = generate(sentence)
    assert found.left_out == (), found.left_out
    return found.specs[0]


def image(spec: ServiceSpec) -> str:
    assert isinstance(spec.source, ContainerImage)
    return spec.source.image


@pytest.mark.parametrize("word", NAMES)
def test_every_catalog_image_yields_a_valid_file(word: str) -> None:
    found = generate(f"{word} with a volume")
    assert found.specs[0].name == NAMES[word]
    assert found.left_out == ()
    assert check_services(found.specs, ()) == ()


def test_database_keeps_its_data_in_one_replica_and_has_its_password_as_a_secret() -> None:
    found = generate("postgres 16 with 1 gig of ram called main-db")
    (spec,) = found.specs
    assert (spec.name, image(spec), spec.replicas) == ("main-db", "postgres:16", 1)
    assert spec.singleton is not None
    assert [(one.source, one.target) for one in spec.mounts] == [("main-db-data", "/var/lib/postgresql/data")]
    assert spec.env == {"POSTGRES_PASSWORD": "${secrets.main_db_password}"}
    assert found.secrets == ("default/main_db_password",)
    assert "orca secrets set main_db_password" in found.text
    assert spec.resources.memory_bytes == 2**30


@pytest.mark.parametrize(
    ("name", "check"),
    [
        ("postgres", ExecCheck(command=("pg_isready", "-h", "127.0.0.1", "-U", "postgres"))),
        ("mongo", TcpCheck(port=27017)),
        ("rabbitmq", TcpCheck(port=5672)),
    ],
)
def test_probe_neither_passes_on_a_temporary_server_nor_disturbs_a_first_start(name, check):
    assert made(name).readiness.check == check


@pytest.mark.parametrize(
    ("sentence", "replicas", "memory", "cpu_milli"),
    [
        ("3 copies of nginx with 128 MB", 3, "128Mi", None),
        ("nginx, 2 replicas, 512mb ram", 2, "512Mi", None),
        ("two nginx with half a cpu", 2, "64Mi", 500),
        ("3x nginx 1.5 GB and 2 cores", 3, "1.5Gi", 2000),
        ("nginx 250m cpu", 1, "64Mi", 250),
    ],
)
def test_amounts_are_read(sentence: str, replicas: int, memory: str, cpu_milli: int | None) -> None:
    spec = made(sentence)
    assert (spec.replicas, spec.resources.memory_bytes) == (replicas, parse_bytes(memory))
    assert spec.resources.cpu_milli == cpu_milli


def test_any_image_is_accepted_and_secret_like_values_are_omitted() -> None:
    found = generate("ghcr.io/acme/web:3 on shop.example.com port 3000 health /healthz LEVEL=info API_TOKEN=hunter2")
    (spec,) = found.specs
    assert (spec.name, image(spec), spec.ports[0].port) == ("web", "ghcr.io/acme/web:3", 3000)
    assert spec.routes[0].domain == "shop.example.com"
    assert spec.env == {"LEVEL": "info", "API_TOKEN": "${secrets.web_api_token}"}
    assert "hunter2" not in found.text
    assert found.left_out == ()


@pytest.mark.parametrize(
    ("when", "cron"),
    [
        ("every night at 3", "0 3 * * *"),
        ("every 5 minutes", "*/5 * * * *"),
        ("hourly", "0 * * * *"),
        ("every monday at 9:30pm", "30 21 * * 1"),
        ("15 4 * * mon-fri", "15 4 * * mon-fri"),
    ],
)
def test_calendar_phrase_yields_a_schedule(when: str, cron: str) -> None:
    spec = made(f'busybox {when} running "echo Backup"')
    assert spec.schedule is not None
    assert spec.schedule.cron == cron
    assert isinstance(spec.source, ContainerImage)
    assert spec.source.command == ("sh", "-c", "echo Backup")


def test_service_that_needs_a_database_gets_the_named_one_or_its_own() -> None:
    alone, named = generate("wordpress on blog.example.com"), generate("wordpress with mysql")
    assert [one.name for one in alone.specs] == ["wordpress", "wordpress-db"]
    assert alone.specs[0].env["WORDPRESS_DB_HOST"] == "wordpress-db"
    assert alone.specs[1].env["MARIADB_DATABASE"] == "wordpress"
    assert [one.name for one in named.specs] == ["wordpress", "mysql"]
    assert named.specs[0].env["WORDPRESS_DB_PASSWORD"] == named.specs[1].env["MYSQL_ROOT_PASSWORD"]


def test_several_services_are_parsed_separately() -> None:
    nginx, redis = generate("2 nginx on www.example.com and a redis cache with 1 GB in project shop").specs
    assert (nginx.replicas, nginx.resources.memory_bytes) == (2, 2**26)
    assert (redis.singleton, redis.mounts, redis.resources.memory_bytes) == (None, (), 2**30)
    assert nginx.project == redis.project == "shop"


def test_impossible_request_is_rejected_quoting_the_user() -> None:
    with pytest.raises(InvalidRequestError, match="service is invalid"):
        generate("99999 copies of nginx on port 99999")


def test_unrecognized_words_are_reported() -> None:
    assert generate("redis with unicorns and a 10 GB volume").left_out == ("unicorns", "10", "gb")


def test_gpus_are_asked_for_by_number() -> None:
    for words, count in (("a gpu", 1), ("2 gpus", 2)):
        wanted = made(f"ollama/ollama:0.5 with {words}").resources.gpu
        assert wanted is not None
        assert wanted.count == count


@pytest.mark.parametrize("sentence", ["", "sing", "rm -rf /", "💥", "a" * 5000])
def test_sentence_without_a_workload_is_rejected_with_examples(sentence: str) -> None:
    with pytest.raises(InvalidRequestError, match="no image recognized"):
        generate(sentence)


def test_misspelled_image_is_reported() -> None:
    with pytest.raises(InvalidRequestError, match="did you mean postgres"):
        generate("posgres with 1 GB")


_WORDS = st.sampled_from([
    *CATALOG, "with", "3", "0", "99999", "GB", "copies", "on", "a.b.example.com", "port", "volume", "at", "/data",
    "every", "day", "25:99", "no", "X=1", 'run "a \\ b"', "'", '"', "acme/x:1", "health", "/", "singleton", "\x7f", "=",
    "named", "-a", "gpu", "cpu", "0", "m", "\\", "${secrets.x}", "KEY=${x", "#", "\n[[service]]\nname='x'", "//",
])  # fmt: skip


@given(st.lists(_WORDS, max_size=14).map(" ".join) | st.text(max_size=80))
def test_any_sentence_yields_a_valid_file_or_an_explained_error(sentence: str) -> None:
    try:
        found: Generated = generate(sentence)
    except InvalidRequestError:
        return
    assert check_services(found.specs, ()) == ()


@pytest.mark.parametrize(
    ("prompt", "target"),
    [
        ("postgres", "/var/lib/postgresql/data"),
        ("postgres:17.2-alpine", "/var/lib/postgresql/data"),
        ("postgres 18", "/var/lib/postgresql"),
        ("postgres:18-alpine", "/var/lib/postgresql"),
        ("postgres:latest", "/var/lib/postgresql"),
    ],
)
def test_postgres_gets_the_mount_that_its_version_accepts(prompt, target):
    (spec,) = generate(prompt).specs

    assert [mount.target for mount in spec.mounts] == [target]
