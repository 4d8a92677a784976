"""What git tracks comes from the checkout or commit, the project remembers the rest, and a slip needs consent."""

import hashlib
import io
import shutil
import tarfile
import tempfile
from contextlib import chdir
from dataclasses import dataclass, field
from pathlib import Path
from subprocess import check_output

import msgspec
import pytest
import trio

from orca.cli.services.deploy_input import load_for_cluster
from orca.cli.services.service_files import FileOptions
from orca.errors import NotFoundError, PayloadTooLargeError
from orca.model.sources.directories import DirectoriesReply, ProjectDirectory
from orca.model.sources.variables import STORED_BYTES_MAX, Definition, ProjectVariables, VariablesReply
from orca.specs.compose_options import ComposeOptions
from tests.process.daemon.repository import Repository
from tests.support.docker_compose import write_files

SHOP = """\
name: shop
services:
  web:
    image: web
    environment: {SECRET_KEY: "${SECRET_KEY:-}", VERSION: "${VERSION:-}"}
"""
PRODUCTION, DEVELOPMENT = "SECRET_KEY=made-up-123\n", "SECRET_KEY=change-me\n"


def mode(name):
    return f"services: {{web: {{environment: {{MODE: {name}}}}}}}"


@dataclass
class Cluster:
    """A node with one project. It accepts a deploy that has no harms, or whose user has consented."""

    scratch: Path
    stored: ProjectVariables = field(default_factory=ProjectVariables)
    secrets: dict = field(default_factory=dict)
    given: object = None

    @property
    def about_sources(self):
        return self

    async def variables(self, _project):
        return VariablesReply(
            variables=self.stored,
            bytes_max=STORED_BYTES_MAX,
            secrets=tuple(self.secrets),
            secret_digests={name: hashlib.sha256(value).hexdigest() for name, value in self.secrets.items()},
        )

    async def directories(self, _project, request):
        places = (ProjectDirectory(path=f"/projects/{asked.relative}", is_new=True) for asked in request.directories)
        return DirectoriesReply(directories=tuple(places), allows_host_files=True)

    def deploy(self, checkout, *files, env_file="", name="", shell=None, yes=False, **options):
        """Return the texts of the harms."""
        env_files = (Path(env_file),) if env_file else ()
        compose = ComposeOptions(name=name, has_env_files=bool(env_files), env_files=env_files)
        options = FileOptions(
            compose_files=files, compose=compose, environment=shell or {}, shell=shell or {}, **options
        )
        return self._run(checkout.path, options, yes)

    def push(self, checkout, *, project="shop", yes=False):
        tree = Path(tempfile.mkdtemp(dir=self.scratch))
        with tarfile.open(fileobj=io.BytesIO(check_output(["git", "archive", "HEAD"], cwd=checkout.path))) as tar:
            files = {member.name: tar.extractfile(member).read().decode() for member in tar if member.isfile()}
        write_files(tree, files)
        return self._run(tree, FileOptions(project=project, is_foreign=True, compose=ComposeOptions(fence=tree)), yes)

    def _run(self, directory, options, yes):
        with chdir(directory):
            given = trio.run(load_for_cluster, self, () if options.compose_files else (".",), options).given
        if yes or not given.harms:
            (kept,) = given.variables.values()
            self.stored = msgspec.json.decode(msgspec.json.encode(kept), type=ProjectVariables)
            self.secrets |= {secret.partition("/")[2]: value for secret, value in given.secrets.items()}
            self.given = given
        assert "made-up" not in repr((given.harms, given.warnings))
        return [harm.text for harm in given.harms]

    @property
    def env(self):
        return self.given.specs[0].env

    @property
    def said(self):
        return "\n".join(self.given.warnings)


@pytest.fixture
def cluster(tmp_path):
    return Cluster(tmp_path)


@pytest.fixture
def mine(tmp_path):
    repository = Repository(tmp_path / "mine")
    repository.commit({"compose.yaml": SHOP, ".gitignore": ".env\n*.local*\n"})
    return repository


def clone(repository, files=None):
    path = Path(tempfile.mkdtemp(dir=repository.path.parent))
    repository.git("clone", "--quiet", ".", str(path))
    other = Repository(path, is_new=False)
    other.write(files or {})
    return other


def test_own_edit_asks_nothing_and_the_file_of_another_checkout_does(cluster, mine):
    mine.write({".env": "SECRET_KEY=first"})
    assert not cluster.deploy(mine)
    mine.write({".env": PRODUCTION})
    assert not cluster.deploy(mine)

    colleague = clone(mine, {".env": DEVELOPMENT + "DEBUG=1"})
    assert cluster.deploy(colleague) == ["replaces the stored .env with that of another checkout (DEBUG, SECRET_KEY)"]
    assert not cluster.deploy(clone(mine, {".env": "# equal\nSECRET_KEY='made-up-123'"}))
    assert not cluster.deploy(colleague, env_file=".env")
    assert cluster.env["SECRET_KEY"] == "change-me"
    assert cluster.deploy(mine), "my copy is out of date now"


def test_moved_checkout_is_the_same_one_and_a_copy_is_not(cluster, mine, tmp_path):
    mine.write({".env": PRODUCTION})
    cluster.deploy(mine)
    for _ in range(12):  # fresh runners do not make the project forget me
        assert not cluster.deploy(clone(mine, {".env": PRODUCTION}))

    mine.write({".env": DEVELOPMENT})
    assert cluster.deploy(Repository(shutil.copytree(mine.path, tmp_path / "copy"), is_new=False))
    assert not cluster.deploy(Repository(mine.path.rename(tmp_path / "moved"), is_new=False))


def test_committed_change_applies_also_after_an_uncommitted_one(cluster, mine):
    mine.commit({".gitignore": "", ".env": "VERSION=1"})
    mine.write({".env": "VERSION=2"})
    cluster.deploy(mine)
    assert "uncommitted edits are not remembered: VERSION" in cluster.said
    assert cluster.push(mine) == ["resets values that were deployed from uncommitted edits of .env (VERSION)"]

    mine.commit({".env": "VERSION=3"})
    assert not cluster.push(mine)
    assert (cluster.env["VERSION"], cluster.stored.files) == ("3", {})


def test_uncommitted_secret_of_a_tracked_file_is_not_reset_unasked(cluster, mine):
    mine.commit({".gitignore": "", ".env": DEVELOPMENT})
    mine.write({".env": PRODUCTION})
    cluster.deploy(mine)
    mine.git("stash")
    assert cluster.deploy(mine)
    mine.commit({".env": "SECRET_KEY=another-placeholder"})
    assert cluster.push(mine)

    cluster.stored = cluster.stored.with_values({"SECRET_KEY": "made-up-123"})
    assert not cluster.push(mine)
    assert cluster.env["SECRET_KEY"] == "made-up-123"


def test_env_file_that_enters_or_leaves_git_needs_consent(cluster, mine):
    mine.write({".env": PRODUCTION})
    cluster.deploy(mine)
    mine.commit({".gitignore": "", ".env": DEVELOPMENT})
    assert cluster.push(mine, yes=True) == ["replaces the stored .env with one from git (SECRET_KEY)"]
    assert (cluster.stored.files, cluster.stored.contents) == ({}, {})

    mine.git("rm", "--cached", ".env")
    mine.commit({".gitignore": ".env"})
    assert cluster.push(mine) == ["lacks .env, which git no longer has, and so unsets its values (SECRET_KEY)"]
    assert not cluster.deploy(mine)
    assert not cluster.push(mine)


def test_value_set_by_hand_wins_until_it_is_removed(cluster, mine):
    mine.write({".env": "VERSION=1", "prod.local": "VERSION=2"})
    cluster.deploy(mine)
    cluster.stored = cluster.stored.with_values({"VERSION": "$hand"})
    for options in ({}, {"shell": {"VERSION": "9"}}, {"env_file": "prod.local"}):
        assert not cluster.deploy(mine, **options)
        assert cluster.env["VERSION"] == "$hand"
        assert "values set by hand hide" in cluster.said

    cluster.stored = cluster.stored.without_value("VERSION")
    cluster.push(mine)
    assert cluster.env["VERSION"] == "2"


def test_shell_releases_a_tag_from_any_runner_but_replaces_no_secret(cluster, mine):
    mine.commit({".gitignore": "", ".env": "VERSION=1"})
    cluster.deploy(mine, shell={"SECRET_KEY": "made-up-123", "VERSION": "a"})
    assert not cluster.deploy(clone(mine), shell={"VERSION": "b"})
    assert cluster.deploy(clone(mine), shell={"SECRET_KEY": "change-me"})
    cluster.push(mine)
    assert cluster.env == {"SECRET_KEY": "made-up-123", "VERSION": "b"}

    mine.commit({".env": "VERSION=2\n" + DEVELOPMENT})
    assert not cluster.push(mine)
    assert cluster.env == {"SECRET_KEY": "made-up-123", "VERSION": "2"}


def test_development_values_do_not_replace_those_from_elsewhere(cluster, mine):
    mine.write({".env": "VERSION=1"})
    cluster.deploy(mine)
    assert cluster.deploy(clone(mine), shell={"VERSION": "dev"})

    cluster.stored = ProjectVariables()
    cluster.deploy(clone(mine), shell={"SECRET_KEY": "made-up-123"})
    assert len(cluster.deploy(clone(mine, {".env": DEVELOPMENT}))) == 2
    assert not cluster.deploy(clone(mine, {".env": PRODUCTION}))


def test_options_are_remembered_until_they_are_replaced_or_forgotten(cluster, mine):
    jobs = "services: {cron: {image: a, profiles: [jobs]}}"
    mine.commit({"compose.override.yaml": mode("dev"), "jobs.yaml": jobs})
    mine.write({"prod.local.yaml": mode("prod"), "prod.local": PRODUCTION, ".env": DEVELOPMENT})
    files = ("compose.yaml", "jobs.yaml", "prod.local.yaml")
    cluster.deploy(mine, *files, env_file="prod.local", profiles=frozenset({"jobs"}), name="shop-staging")
    first = cluster.given.specs
    assert (len(first), cluster.env["MODE"], cluster.env["SECRET_KEY"]) == (2, "prod", "made-up-123")

    for checkout in (mine, clone(mine, {".env": DEVELOPMENT})):
        assert not cluster.deploy(checkout, name="shop-staging")
        assert cluster.given.specs == first
    assert not cluster.push(mine, project="shop-staging")
    assert cluster.given.specs == first
    assert "-f prod.local.yaml --profile jobs --env-file prod.local" in cluster.said

    cluster.deploy(mine, "compose.yaml", "jobs.yaml", name="shop-staging")
    assert "no longer uses -f prod.local.yaml" in cluster.said
    cluster.deploy(mine, name="shop-staging", forget=("file", "profile", "env-file", "prod.local"))
    assert (cluster.env["MODE"], cluster.env["SECRET_KEY"]) == ("dev", "change-me")
    with pytest.raises(NotFoundError, match="remembers no file prod"):
        cluster.deploy(mine, name="shop-staging", forget=("prod.local",))


def test_remembered_file_may_be_in_a_subdirectory_and_must_be_in_the_commit(cluster, mine):
    mine.commit({"deploy/prod.yaml": SHOP.replace("image: web", "image: prod")})
    mine.write({"deploy/.env": PRODUCTION})
    cluster.deploy(mine, "deploy/prod.yaml")
    first = cluster.given.specs
    assert not cluster.push(mine) + cluster.deploy(clone(mine))
    assert cluster.given.specs == first

    mine.git("mv", "deploy/prod.yaml", "deploy/renamed.yaml")
    mine.commit({})
    with pytest.raises(NotFoundError, match="but that file is not here"):
        cluster.push(mine)


def test_untracked_override_is_remembered_and_that_of_a_colleague_needs_consent(cluster, mine):
    mine.write({".env": PRODUCTION})
    cluster.deploy(mine)
    colleague = clone(mine, {".env": PRODUCTION})
    cluster.deploy(colleague)
    colleague.write({"docker-compose.override.yml": mode("dev")})
    assert cluster.deploy(colleague) == ["adds the untracked docker-compose.override.yml of another checkout"]

    mine.write({"compose.override.yaml": mode("prod")})
    assert not cluster.deploy(mine) + cluster.push(mine)
    assert cluster.env["MODE"] == "prod"
    assert cluster.deploy(colleague)

    cluster.deploy(clone(mine), forget=("compose.override.yaml",))
    cluster.push(mine)
    assert "MODE" not in cluster.env


NEEDS = """\
    extends: {file: base.local.yaml, service: base}
    volumes: ["./.env:/app/.env:ro", "./app.local.conf:/etc/app.conf:ro", "../key.pem:/key.pem:ro"]
    configs: [site]
    secrets: [db]
include: [more.local.yaml]
configs: {site: {file: site.local}}
secrets: {db: {file: db.local}}
"""
NEEDED = {
    ".env": PRODUCTION,
    "base.local.yaml": "services: {base: {user: app}}\n",
    "more.local.yaml": "services: {db: {image: db}}\n",
    "app.local.conf": "port 1\n",
    "site.local": "site\n",
    "db.local": "made-up-password\n",
}


def test_untracked_files_that_the_services_need_are_remembered(cluster, mine):
    mine.commit({"compose.yaml": SHOP + NEEDS})
    mine.write({**NEEDED, "../key.pem": "key"})
    (mine.path / ".env").chmod(0o600)
    cluster.deploy(mine)
    first = cluster.given
    assert all(mount.content for mount in first.specs[-1].mounts + first.specs[0].mounts)

    (mine.path / "../key.pem").unlink()
    for again in (cluster.push, cluster.deploy):
        assert not again(clone(mine))
        assert (cluster.given.specs, cluster.given.blobs) == (first.specs, first.blobs)
    assert not cluster.deploy(clone(mine, NEEDED))
    for name, text in NEEDED.items():
        (harm,) = cluster.deploy(clone(mine, {name: text + ("A=1" if name == ".env" else "# mine")}))
        assert name in harm

    mine.write({"db.local": "placeholder"})
    mine.git("add", "--force", "db.local")
    mine.commit({})
    assert cluster.push(mine) == ["replaces the secret db with the db.local from git"]


def test_ignored_files_of_a_mounted_directory_are_remembered_unless_they_are_many(cluster, mine):
    mine.commit({"compose.yaml": SHOP + '    volumes: ["./config:/config:ro"]', "config/m.conf": "1", "config/z": ""})
    mine.write({"config/a.local": "made-up", "config/m/key.local": "made-up"})
    cluster.deploy(mine)
    first = cluster.given
    assert not cluster.push(mine)
    assert (cluster.given.specs, cluster.given.blobs) == (first.specs, first.blobs)
    assert cluster.deploy(clone(mine, {"config/a.local": "change-me"}))

    mine.write({f"config/built/{number}.local": "" for number in range(100)})
    cluster.deploy(mine)
    assert "more untracked files than a project remembers" in cluster.said
    assert len(cluster.stored.contents) == 2


def test_file_that_is_deployed_before_its_first_commit_follows_git(cluster, mine):
    mine.commit({"compose.yaml": SHOP + '    volumes: ["./app.conf:/etc/app.conf:ro"]'})
    mine.write({"app.conf": "port 1"})
    cluster.deploy(mine)
    mine.commit({"app.conf": "port 2"})
    assert not cluster.push(mine)
    assert not cluster.stored.contents


def test_build_secret_is_not_remembered(cluster, mine):
    build = "    build: {context: ., secrets: [npm]}\nsecrets: {npm: {file: npm.local}}"
    mine.commit({"compose.yaml": SHOP + build})
    mine.write({"npm.local": "personal"})
    cluster.deploy(mine)
    assert not cluster.stored.contents


def test_too_much_to_remember_is_refused(cluster, mine):
    mine.commit({"compose.yaml": SHOP + '    volumes: ["./big.local:/big:ro"]'})
    mine.write({"big.local": bytes(STORED_BYTES_MAX)})
    with pytest.raises(PayloadTooLargeError) as raised:
        cluster.deploy(mine)
    assert "big.local" in raised.value.hint


def test_outside_a_repository_only_the_env_files_are_remembered(cluster, tmp_path):
    files = {"compose.yaml": SHOP, "compose.override.yaml": mode("prod"), ".env": PRODUCTION}
    first, second = (Repository(write_files(tmp_path / name, files), is_new=False) for name in "ab")
    cluster.deploy(first)
    assert list(cluster.stored.contents) == [".env"]
    for checkout in (first, second):
        checkout.write({".env": DEVELOPMENT})
    assert cluster.deploy(second)
    assert not cluster.deploy(first)


def test_checkout_is_recognized_by_the_values_that_an_earlier_release_has_stored(cluster, mine):
    lines = (Definition(name="SECRET_KEY", template="made-up-123"),)
    cluster.stored = ProjectVariables(files={".env": lines}, is_complete=True)
    assert not cluster.push(mine)
    assert cluster.env["SECRET_KEY"] == "made-up-123"
    assert cluster.deploy(clone(mine, {".env": DEVELOPMENT}))

    mine.write({".env": PRODUCTION, "compose.override.yaml": mode("prod")})
    assert not cluster.deploy(mine)
    mine.write({".env": DEVELOPMENT})
    assert not cluster.deploy(mine)
