"""A commit with the stored variables is read exactly as the checkout that stored them."""

import random

import msgspec
import pytest

from orca.errors import InvalidRequestError, InvalidSpecError
from orca.model.sources.variables import Definition, LineKind, ProjectVariables, VariablesReply
from orca.specs.compose_options import ComposeOptions
from orca.specs.file_loader import load_path
from orca.specs.remembered_inputs import to_store
from orca.specs.replaced_inputs import compare
from orca.specs.stored_variables import Checkout

COMPOSE = """\
name: shop
services:
  web:
    image: web
    env_file: [web.env, {path: raw.env, format: raw}]
    environment: {X: "${A}|${B:-none}|${C-unset}", D: }
"""
VALUES = ["1", "", "'$A \\'x'", '"two\\nlines $B"', "${A:-a}b", "pa$$word", "$C # note", "é", "${secrets.db}", "a b"]


def write(directory, files):
    directory.mkdir()
    for name, text in files.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(text)
    return directory


def load(directory, stored=None, committed=None, *, environment=None, is_foreign=False, **options):
    """Return the loaded files, and what they store after a trip through its stored form."""
    committed = committed or {}
    checkout = Checkout(
        identity=directory.name, is_repository=True, is_tracked=committed.__contains__, committed_text=committed.get
    )
    reply = VariablesReply(variables=stored or ProjectVariables())
    compose = ComposeOptions(stored_of=lambda _: reply, checkout_at=lambda _: checkout, **options)
    project = "shop" if is_foreign else None
    loaded = load_path(directory, project=project, environment=environment, is_foreign=is_foreign, compose=compose)
    kept = to_store(loaded.variables, compare(loaded.variables, {}))
    return loaded, msgspec.json.decode(msgspec.json.encode(kept), type=ProjectVariables)


def random_lines(rng):
    names = [rng.choice("ABCD") for _ in range(rng.randrange(5))]
    return [name if rng.random() < 0.1 else f"{name}={rng.choice(VALUES)}" for name in names]


@pytest.mark.parametrize("seed", range(150))
def test_commit_and_second_checkout_make_the_release_of_the_first_checkout(tmp_path, seed):
    rng = random.Random(seed)
    local, committed = {"compose.yaml": COMPOSE}, {"compose.yaml": COMPOSE}
    for name in (".env", "web.env", "raw.env"):
        local[name] = "\n".join(random_lines(rng))
        if rng.random() < 0.4:
            committed[name] = local[name]
    shell = {name: "from $the shell" for name in "ABCD" if rng.random() < 0.2}

    first, stored = load(write(tmp_path / "ann", local), None, committed, environment=shell)
    commit = write(tmp_path / "bob", committed)
    for later, kept in (load(commit, stored, is_foreign=True), load(commit, stored, committed)):
        assert later.specs == first.specs
        assert later.credentials == first.credentials
        assert kept == stored
    assert load(tmp_path / "ann", stored, committed, environment=shell)[1] == stored


def test_shell_is_stored_only_as_far_as_the_release_has_it(tmp_path):
    compose = """\
services:
  web: {build: {context: ., secrets: [npm], args: [VERSION]}, environment: {GITHUB_TOKEN: none}}
secrets: {npm: {environment: NPM_TOKEN}}
"""
    shell = {"VERSION": "2", "NPM_TOKEN": "personal", "GITHUB_TOKEN": "personal", "PATH": "/bin"}
    _, stored = load(write(tmp_path / "shop", {"compose.yaml": compose}), environment=shell)
    assert stored.environment == {"VERSION": "2"}


def test_stored_env_file_chooses_the_compose_files_and_the_profiles(tmp_path):
    files = {
        "compose.yaml": "name: shop\nservices: {web: {image: dev}}",
        "prod.yaml": "services: {web: {image: prod}, cron: {image: a, profiles: [jobs]}}",
    }
    dot_env = "COMPOSE_FILE=compose.yaml:prod.yaml\nCOMPOSE_PROFILES=jobs\n"
    first, stored = load(write(tmp_path / "ann", {**files, ".env": dot_env}))
    assert len(first.specs) == 2
    assert load(write(tmp_path / "bob", files), stored, is_foreign=True)[0].specs == first.specs


def test_files_of_an_include_and_outside_the_repository_are_stored(tmp_path):
    (tmp_path / "outside.env").write_text("MAIL=smtp\n")
    files = {
        "compose.yaml": "name: shop\ninclude: [db/compose.yaml]\nservices: {web: {image: a, env_file: ../outside.env}}",
        "db/compose.yaml": "services: {db: {image: 'postgres:${VERSION:?}'}}",
    }
    first, stored = load(write(tmp_path / "ann", {**files, "db/.env": "VERSION=17"}))
    (tmp_path / "outside.env").write_text("MAIL=a file of the node\n")
    commit = write(tmp_path / "bob", files)
    assert load(commit, stored, is_foreign=True)[0].specs == first.specs
    with pytest.raises(InvalidSpecError, match="outside the pushed files"):
        load(commit, is_foreign=True)


def test_env_file_beside_the_checkout_is_found_from_a_tree_at_another_depth(tmp_path):
    (tmp_path / "home/keys").mkdir(parents=True)
    (tmp_path / "home/keys/prod.env").write_text("TAG=2\n")
    compose = {"compose.yaml": "name: shop\nservices: {web: {image: 'web:$TAG'}}"}
    options = {"has_env_files": True, "env_files": (tmp_path / "home/keys/prod.env",)}
    first, stored = load(write(tmp_path / "home/shop", compose), **options)
    assert load(write(tmp_path / "home/keys/tree", compose), stored, is_foreign=True)[0].specs == first.specs


def test_changed_variable_reaches_the_lines_that_refer_to_it(tmp_path):
    compose = "name: shop\nservices: {web: {image: a, env_file: .env}}"
    _, stored = load(write(tmp_path / "ann", {"compose.yaml": compose, ".env": "WORD=old\nURL=db://$WORD"}))
    loaded, _ = load(write(tmp_path / "bob", {"compose.yaml": compose}), stored.with_values({"WORD": "n$w"}))
    assert loaded.specs[0].env == {"WORD": "n$w", "URL": "db://n$w"}


def test_lines_that_an_earlier_release_stored_for_a_tracked_file_keep_their_values(tmp_path):
    """They were uncommitted edits or set by hand. One that has been committed since follows git from then on."""
    lines = (
        Definition(name="WORD", template="real"),
        Definition(name="VERSION", template="2"),
        Definition(name="URL", kind=LineKind.COMMITTED),
        Definition(name="MAIL", template="$PORT:mail"),
        Definition(name="DEBUG", kind=LineKind.REMOVED),
    )
    stored = ProjectVariables(files={"web.env": lines}, is_complete=True)
    compose = {"compose.yaml": "name: shop\nservices: {web: {image: a, env_file: web.env}}"}
    for version in "23":
        text = f"PORT=5\nWORD=dev\nVERSION={version}\nURL=me:$WORD@db:$PORT\nDEBUG=1"
        loaded, stored = load(write(tmp_path / version, {**compose, "web.env": text}), stored, is_foreign=True)
        expected = {"PORT": "5", "WORD": "real", "VERSION": version, "URL": "me:real@db:5", "MAIL": "5:mail"}
        assert loaded.specs[0].env == expected


def test_stored_variable_cannot_take_the_values_to_another_project(tmp_path):
    stored = ProjectVariables().with_values({"COMPOSE_PROJECT_NAME": "other"})
    with pytest.raises(InvalidRequestError, match="names them other"):
        load(write(tmp_path / "shop", {"compose.yaml": "services: {web: {image: a}}"}), stored)
