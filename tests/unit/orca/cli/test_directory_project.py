"""An ambiguous short name means the project of the working directory."""

import io
import os
from functools import partial

import pytest

from orca.cli.directory_project import choose
from orca.cli.output.console import Console
from orca.commands.ambiguous_names import CHOOSER
from orca.commands.name_resolution import is_listing_word, named_project, resolve_service
from orca.errors import AmbiguousNameError
from tests.support.orca.commands.views import service

COMPOSE = "services:\n  db:\n    image: postgres:18\n"
SERVICES = (service("shop/db"), service("blog/db"))


@pytest.fixture
def console(tmp_path, monkeypatch):
    (tmp_path / ".git").mkdir()
    (tmp_path / "shop/src").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "shop/src")
    made = Console(err=io.StringIO(), environ={})
    token = CHOOSER.set(partial(choose, made, set()))
    yield made
    CHOOSER.reset(token)


def write(tmp_path, files):
    for name, text in files.items():
        (tmp_path / "shop" / name).write_text(text)


@pytest.mark.parametrize(
    ("files", "meant"),
    [
        ({"compose.yaml": COMPOSE}, "shop/db"),
        ({"docker-compose.yml": f"name: blog\n{COMPOSE}"}, "blog/db"),
        ({"compose.yaml": COMPOSE, ".env": "COMPOSE_PROJECT_NAME=blog"}, "blog/db"),
        ({"compose.yaml": COMPOSE, "compose.override.yaml": "name: blog"}, "blog/db"),
        ({"stack.yaml": COMPOSE, ".env": "COMPOSE_FILE=stack.yaml"}, "shop/db"),
        ({"compose.yaml": f"{COMPOSE}    environment:\n      KEY: ${{KEY:?}}\n"}, "shop/db"),
        ({"service.toml": 'project = "blog"\n[[service]]\nname = "db"\nimage = "postgres:18"'}, "blog/db"),
    ],
)
def test_name_means_the_project_that_a_deploy_would_change_and_says_so_once(console, tmp_path, files, meant):
    write(tmp_path, files)
    assert [resolve_service("db", SERVICES).id for _ in range(2)] == [meant, meant]
    assert console.err.getvalue() == f"using {meant}, from the project in {tmp_path / 'shop'}\n"


@pytest.mark.parametrize(
    "files",
    [
        {},
        {"compose.yaml": f"name: wiki\n{COMPOSE}"},
        {"compose.yaml": f"name: blog\n{COMPOSE}  [broken"},
        {"compose.yaml": f"name: ${{NAME:?}}\n{COMPOSE}"},
        {"compose.yaml": f"name: ${{NAME}}\n{COMPOSE}", ".env": "NAME='unfinished"},
        {"compose.yaml": COMPOSE, "src/.git": "gitdir: elsewhere"},
    ],
)
def test_name_stays_ambiguous_unless_the_project_is_certain(console, tmp_path, files):
    write(tmp_path, files)
    with pytest.raises(AmbiguousNameError):
        resolve_service("db", SERVICES)


def test_env_file_that_is_a_pipe_is_not_read(console, tmp_path):
    write(tmp_path, {"compose.yaml": COMPOSE})
    os.mkfifo(tmp_path / "shop/.env")
    with pytest.raises(AmbiguousNameError):
        resolve_service("db", SERVICES)


def test_name_that_had_a_meaning_keeps_it(console, tmp_path):
    write(tmp_path, {"compose.yaml": COMPOSE})
    assert resolve_service("db", (*SERVICES, service("default/db"))).id == "default/db"
    assert resolve_service("db", SERVICES[1:]).id == "blog/db"
    assert named_project("db", (*SERVICES, service("db/admin"))) == "db"
    assert (is_listing_word("ls", SERVICES), is_listing_word("ls", (service("shop/ls"),))) == (True, False)
