"""The tracked files of a writable bind follow the release, and what the app wrote stays.

Each project starts with a push, so that its directory is not in the checkout although both are on this host.
"""

import os
import secrets
import shutil
import sqlite3
import stat
import subprocess
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import pytest

from node.runtime.volume_directory import MARKER_ATTRIBUTE
from tests.process.daemon.repository import Repository
from tests.support.daemon import Node
from tests.support.images import WEB_IMAGE
from tests.support.waiting import until

SITE = f"""\
services:
  web:
    image: {WEB_IMAGE}
    command: [sh, /app/run.sh]
    stop_grace_period: 0s
    volumes: [".:/app"]
"""
RUN = "cp /app/page /tmp/page; exec sleep 999\n"


@dataclass
class Site:
    node: Node
    name: str
    repository: Repository

    def orca(self, *words, cwd=None):
        return self.node.cli(*words, cwd=cwd or self.repository.path)

    def deploy(self, *options, cwd=None):
        return self.orca("deploy", "-p", self.name, *options, cwd=cwd)

    def push(self):
        return self.repository.push(self.node, project=self.name)

    def read(self, service, path):
        return self.orca("exec", f"{self.name}/{service}", "--", "cat", path).good().out

    def containers(self, service="web"):
        return self.node.containers(service=f"{self.name}/{service}")

    @property
    def server(self):
        return Path(f"{self.node.data}-projects", self.name)

    @property
    def files(self):
        found = (path for path in self.server.rglob("*") if path.is_file() and not path.is_symlink())
        return {str(path.relative_to(self.server)): path.read_text() for path in found}


@pytest.fixture
def site(node, tmp_path):
    made = Site(node, f"site-{secrets.token_hex(3)}", Repository(tmp_path / "work"))
    made.repository.commit({"compose.yaml": SITE, "run.sh": RUN, "page": "one", ".gitignore": "*.db\n"})
    yield made
    made.orca("down", made.name, "--yes")


def test_release_updates_its_files_and_a_rollback_takes_that_back(site):
    local = site.repository.path
    site.repository.commit({"old/gone": "x", "settings": "default", "install": "x", "secret.conf": "x"})
    site.push().good()
    (site.server / "settings").write_text("saved by the app")
    (site.server / "upload").write_text("a photo")
    (site.server / "install").unlink()
    before = site.files

    site.repository.git("rm", "--quiet", "old/gone")
    site.repository.git("rm", "--quiet", "--cached", "secret.conf")
    (local / "run.sh").chmod(0o755)
    (local / "link").symlink_to("./page")
    site.repository.commit({"page": "two", "new/added": "y", "dev.db": "rows", ".gitignore": "*.db\nsecret.conf\n"})
    said = site.deploy().good().err
    assert "deleted on the server: ./old/gone" in said
    assert "untracked files are not sent (dev.db, secret.conf)" in said
    assert site.read("web", "/tmp/page") == "two"
    assert site.files.keys() == before.keys() - {"old/gone"} | {"new/added"}
    assert site.files["settings"] == "saved by the app"
    assert (site.server / "link").readlink() == Path("page")
    assert stat.S_IMODE((site.server / "run.sh").stat().st_mode) == 0o755
    assert not (site.server / "old").exists()

    running = site.containers()
    site.push().good()
    site.deploy().good()
    assert site.containers() == running

    site.orca("rollback", f"{site.name}/web").good()
    assert site.read("web", "/tmp/page") == "one"
    assert site.files == before
    assert not (site.server / "run.sh").stat().st_mode & stat.S_IXUSR


def test_file_that_both_have_changed_stops_the_deploy_until_the_hint_is_followed(site):
    site.push().good()
    (site.server / "page").write_text("edited on the server")
    before, running = site.files, site.containers()

    site.repository.commit({"page": "two", "added": "x"})
    refusals = (site.deploy("--yes").err, site.orca("plan", "-p", site.name).err, site.push().rejected())
    for said in refusals:
        assert "changed both on the server and in this deploy: ./page; nothing was changed" in said
    assert (site.files, site.containers()) == (before, running)

    for command in (f"cp {site.name}/web:/app/page ./page.server", f"cp ./page {site.name}/web:/app/page"):
        assert f"`orca {command}`" in refusals[0]
        site.orca(*command.split()).good()
    site.deploy().good()
    assert (site.repository.path / "page.server").read_text() == "edited on the server"
    assert site.read("web", "/tmp/page") == "two"


def test_database_is_not_replaced_under_its_journal_even_with_consent(site):
    def run_sql(database, script):
        connection = sqlite3.connect(database)
        connection.executescript(script)
        return closing(connection)

    local, remote = site.repository.path / "shop.sqlite", site.server / "shop.sqlite"
    with run_sql(local, "pragma journal_mode = wal; create table orders (item)"):
        pass
    site.repository.commit({})
    site.push().good()
    running, sent = site.containers(), local.read_bytes()
    with run_sql(local, "create table tests (name)"):
        pass

    with run_sql(remote, "insert into orders values ('book')") as production:
        assert "uses as its data: ./shop.sqlite (open for writing)" in site.deploy("--yes").err
        site.repository.commit({})
        assert "uses as its data: ./shop.sqlite" in site.push().rejected()
        assert (remote.stat().st_size, site.containers()) == (len(sent), running)

        site.repository.git("rm", "--quiet", "--cached", "shop.sqlite")
        site.repository.commit({".gitignore": "shop.sqlite"})
        site.push().good()
        assert production.execute("select * from orders").fetchall() == [("book",)]
    with run_sql(remote, "") as reopened:
        assert reopened.execute("select name from sqlite_master").fetchall() == [("orders",)]


def test_conflict_that_appears_at_the_stop_brings_the_old_release_back(site):
    saving = "trap 'echo a row > /app/page.journal; exit' TERM; cp /app/page /tmp/page; sleep 999 & wait\n"
    site.repository.commit({"compose.yaml": SITE.replace("period: 0s", "period: 5s"), "run.sh": saving})
    site.push().good()
    site.repository.commit({"page": "two", "added": "x"})

    failed = site.deploy()
    assert failed.code == 1
    assert "the app has changed or is using page" in failed.out + failed.err
    site.node.wait_ready(f"{site.name}/web")
    assert site.read("web", "/tmp/page") == "one"
    assert "added" not in site.files
    assert "./page (the server has ./page.journal beside it)" in site.deploy().err


def test_single_writable_file_follows_git_and_is_data_once_it_is_written(site):
    def handling():
        return site.orca("plan", "-p", site.name, "--json").json()["services"][0]["mounts"][0]["handling"]

    compose = f"services: {{web: {{image: '{WEB_IMAGE}', stop_grace_period: 0s, volumes: ['./page:/etc/app.conf']}}}}"
    site.repository.commit({"compose.yaml": compose})
    site.deploy().good()
    site.repository.commit({"page": "two"})
    site.push().good()
    assert (site.read("web", "/etc/app.conf"), handling()) == ("two", "unpinned")
    site.orca("stop", f"{site.name}/web").good()
    until(lambda: not (site.server / "page").exists(), "a node keeps no file that it can get again")
    site.orca("start", f"{site.name}/web").good()
    assert site.read("web", "/etc/app.conf") == "two"

    running = site.containers()
    site.orca("exec", f"{site.name}/web", "--", "sh", "-c", "printf saved > /etc/app.conf").good()
    until(lambda: handling() == "pinned", "the file counts as data")
    site.deploy().good()
    assert site.containers() == running

    site.repository.commit({"page": "three"})
    assert "changed both on the server and in this deploy: ./page" in site.push().rejected()
    site.orca("rollback", f"{site.name}/web").good()
    assert site.read("web", "/etc/app.conf") == "saved"


def test_untracked_files_of_a_checkout_on_the_server_stay_live_also_after_a_push(site):
    compose = f"services: {{web: {{image: '{WEB_IMAGE}', stop_grace_period: 0s, volumes: ['./certs:/certs:ro']}}}}"
    site.repository.commit({"compose.yaml": compose, ".gitignore": "*.pem", "certs/.gitkeep": "", "certs/a.pem": "old"})
    site.deploy().good()
    site.repository.write({"certs/a.pem": "renewed"})
    assert site.read("web", "/certs/a.pem") == "renewed"

    site.push().good()
    site.repository.write({"certs/a.pem": "renewed again"})
    assert site.read("web", "/certs/a.pem") == "renewed again"


@pytest.mark.long
def test_failed_job_leaves_the_serving_release_its_files(site):
    job = "    x-orca: {deploy: {before: [sh, /app/migrate.sh]}}\n"
    site.repository.commit({"compose.yaml": SITE + job, "migrate.sh": "true"})
    site.push().good()
    running = site.containers()

    site.repository.commit({"page": "two", "migrate.sh": "cp /app/page /app/seen; false"})
    assert site.deploy().code == 1
    assert site.files["seen"] == "two"
    until(lambda: site.files["page"] == "one", "the files are taken back")
    assert site.containers() == running


@pytest.mark.long
def test_automatic_rollback_runs_the_earlier_files(site):
    site.repository.commit({"compose.yaml": SITE + "    deploy: {update_config: {failure_action: rollback}}\n"})
    site.push().good()
    site.repository.commit({"page": "two", "run.sh": "exit 1"})
    assert site.deploy().code == 1
    site.node.wait_ready(f"{site.name}/web")
    assert site.read("web", "/tmp/page") == "one"


@pytest.mark.long
def test_mounts_inside_the_directory_get_their_files_and_only_their_services_restart(site):
    def service(name, *mounts):
        return f"  {name}: {{image: '{WEB_IMAGE}', stop_grace_period: 0s, volumes: {list(mounts)}}}\n"

    compose = SITE + service("db", "./data:/data")
    site.repository.commit({"compose.yaml": compose + service("proxy", "${PWD}/proxy.conf:/etc/proxy.conf:ro")})
    site.repository.commit({"proxy.conf": "port 1", ".gitignore": "*.key\ndata\n"})
    site.push().good()
    database = site.containers("db")

    mounts = ("${PWD}/proxy.conf:/etc/proxy.conf:ro", "./new.conf:/etc/new.conf:ro", "./tls.key:/tls.key:ro")
    files = {"proxy.conf": "port 2", "new.conf": "new", "tls.key": "made up"}
    site.repository.commit({"compose.yaml": compose + service("proxy", *mounts), **files})
    site.deploy().good()
    assert [site.read("proxy", path) for path in ("/etc/proxy.conf", "/etc/new.conf", "/tls.key")] == [*files.values()]

    proxy = site.containers("proxy")
    site.repository.commit({"page": "two"})
    site.push().good()
    assert (site.containers("db"), site.containers("proxy")) == (database, proxy)


def test_directory_of_an_earlier_release_is_adopted_only_if_its_files_are_equal(site):
    # That release has left neither a marker nor a revision that names the files.
    shutil.copytree(site.repository.path, site.server, ignore=shutil.ignore_patterns(".git"))
    absolute = SITE.replace(".:/app", f"{site.server}:/app").encode()
    site.node.cli("deploy", "-p", site.name, "-", stdin=absolute).good()
    running = site.containers()

    site.repository.write({"page": "two"})
    assert "Orca has no record of what it sent there: ./page" in site.deploy().err
    site.repository.write({"page": "one"})
    site.deploy().good()
    site.push().good()
    assert site.containers() == running

    site.repository.commit({"page": "two"})
    site.push().good()
    assert site.read("web", "/tmp/page") == "two"
    site.orca("rollback", f"{site.name}/web").good()
    assert site.read("web", "/tmp/page") == "one"


@pytest.mark.long
def test_manuals_command_gets_an_outdated_directory_of_an_earlier_release_going(site):
    shutil.copytree(site.repository.path, site.server, ignore=shutil.ignore_patterns(".git"))
    site.node.cli("deploy", "-p", site.name, "-", stdin=SITE.replace(".:/app", f"{site.server}:/app").encode()).good()
    site.repository.commit({"page": "two", "lib/new": "x"})
    assert "no record" in site.push().rejected()

    pack = ["sh", "-c", "git ls-files -z | tar --null -T - -c"]
    files = subprocess.run(pack, cwd=site.repository.path, capture_output=True, check=True).stdout
    site.node.cli("cp", "-", f"{site.name}/web:/app", stdin=files).good()
    site.push().good()
    assert site.read("web", "/tmp/page") == "two"


@pytest.mark.long
def test_directory_without_its_marker_or_its_services_is_still_updated(site):
    site.push().good()
    os.removexattr(site.server, MARKER_ATTRIBUTE)  # as after a restore from a backup
    site.repository.commit({"page": "two"})
    site.push().good()
    site.orca("down", site.name, "--yes").good()
    site.repository.commit({"page": "three"})
    site.push().good()
    assert site.read("web", "/tmp/page") == "three"


def test_data_outside_a_repository_is_left_alone_and_a_chown_is_explained(site, tmp_path):
    compose = f"services: {{web: {{image: '{WEB_IMAGE}', stop_grace_period: 0s, volumes: ['./data:/data']}}}}\n"
    site.repository.commit({"compose.yaml": compose, "data/rows": "first", "data/photo": "x"})
    site.push().good()
    (site.server / "data/rows").write_text("production")

    copy = shutil.copytree(site.repository.path, tmp_path / "copy", ignore=shutil.ignore_patterns(".git"))
    (copy / "data").chmod(0o777)
    assert f"run `sudo chmod -R a+rwX {site.server}/data` on" in site.deploy(cwd=copy).good().err
    before = site.files
    (copy / "data/photo").write_text("another")
    assert (
        "replaces files on the server that are not in git, and so may be data: ./data/photo"
        in site.deploy(cwd=copy).err
    )
    for name in ("rows", "photo"):
        (copy / "data" / name).unlink()
    assert (
        "deletes files on the server that are not in git, and so may be data: ./data/photo" in site.deploy(cwd=copy).err
    )
    assert site.files == before

    shutil.rmtree(copy / "data")
    site.deploy(cwd=copy).good()
    site.repository.git("rm", "--quiet", "-r", "data")
    site.deploy().good()
    assert site.files == {"data/rows": "production", "data/photo": "x"}
