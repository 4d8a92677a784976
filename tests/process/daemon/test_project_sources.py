"""A checkout, another checkout and a push make the same release from the same files.

These checkouts are on the node's own host. `tests/system/test_sources.py` has those that are not.
"""

import json
import secrets
import stat
from dataclasses import dataclass
from pathlib import Path

import pytest

from orca.model.spec.service import FOUND_IN_PLACE
from tests.process.daemon.repository import Repository
from tests.support.daemon import Node
from tests.support.http_client import fetch
from tests.support.images import WEB_IMAGE

# No replica has to start for a spec to be compared.
SHOP = f"""\
services:
  web:
    image: {WEB_IMAGE}
    deploy: {{replicas: 0}}
    environment:
      RELEASE: one
      SECRET_KEY: ${{SECRET_KEY}}
      ADMIN_PASSWORD: ${{ADMIN_PASSWORD:-admin}}
      DATABASE_URL: ${{DATABASE_URL:-sqlite:///dev.db}}
      LEVEL: ${{LEVEL:-info}}
"""
DOT_ENV = "SECRET_KEY=made-up-key-123\nADMIN_PASSWORD='made$up'\nDATABASE_URL=postgres://${SECRET_KEY}@db/shop\n"
PRODUCTION = {
    "RELEASE": "one",
    "SECRET_KEY": "made-up-key-123",
    "ADMIN_PASSWORD": "made$up",
    "DATABASE_URL": "postgres://made-up-key-123@db/shop",
    "LEVEL": "info",
}
IGNORED = ".env\n*.env\n*.txt\n"


@dataclass
class Project:
    node: Node
    name: str
    repository: Repository

    def orca(self, *words, stdin=None, cwd=None):
        return self.node.cli(*words, stdin=stdin, cwd=cwd or self.repository.path)

    def deploy(self, *options, cwd=None):
        done = self.orca("deploy", "-p", self.name, *options, cwd=cwd).good()
        return done.out + done.err

    def push(self, *options, token=""):
        return self.repository.push(self.node, *options, project=self.name, token=token)

    def clone(self):
        path = self.repository.path.with_name(secrets.token_hex(4))
        self.repository.git("clone", "--quiet", ".", str(path))
        return path

    def edit(self, old, new):
        self.repository.commit({"compose.yaml": (self.repository.path / "compose.yaml").read_text().replace(old, new)})

    def deploy_as_earlier_release(self, *options):
        """A deploy from standard input stores no variables either."""
        text = (self.repository.path / "compose.yaml").read_bytes()
        self.orca("deploy", "-p", self.name, *options, "-", stdin=text).good()

    @property
    def spec(self):
        return self.node.get(f"/v1/services/{self.name}/web").json()["spec"]

    @property
    def revision(self):
        return self.node.service(f"{self.name}/web")["revision"]

    @property
    def paths(self):
        return {mount["target"]: Path(mount["source"]) for mount in self.spec["mounts"] if not mount.get("content")}


@pytest.fixture
def project(node, tmp_path):
    made = Project(node, f"shop-{secrets.token_hex(3)}", Repository(tmp_path / "work"))
    made.repository.commit({"compose.yaml": SHOP, ".gitignore": IGNORED})
    return made


def token(node, *options):
    return node.cli("token", "create", "--api", f"t-{secrets.token_hex(4)}", *options, "--json").good().json()["token"]


def test_push_and_second_checkout_use_the_stored_variables_and_say_so(project):
    project.repository.write({".env": DOT_ENV})
    assert "has stored" not in project.deploy()
    assert project.spec["env"] == PRODUCTION

    for said in (project.push().good(), project.deploy(cwd=project.clone())):
        assert f"using what {project.name} has stored, because it is not here: .env;" in said
        assert "made-up-key" not in said
    assert project.revision == 1

    project.edit("RELEASE: one", "RELEASE: two")
    project.push().good()
    assert project.spec["env"] == PRODUCTION | {"RELEASE": "two"}

    other = Project(project.node, f"{project.name}-other", project.repository)
    other.push().good()
    assert other.spec["env"]["SECRET_KEY"] == ""

    # A checkout that has the file behaves as in Compose.
    project.repository.write({".env": "SECRET_KEY=another-key-456\n"})
    project.deploy()
    assert project.spec["env"]["ADMIN_PASSWORD"] == "admin"

    stored = b"".join(file.read_bytes() for file in project.node.data.rglob("*") if file.is_file())
    assert b"another-key-456" not in stored


def test_env_files_secret_files_and_the_shell_are_remembered(project, monkeypatch):
    more = "    env_file: [web.env, {path: local.env, required: false}]\n    secrets: [db]\n"
    project.repository.commit({"compose.yaml": SHOP + more + "secrets: {db: {file: db.txt}}\n"})
    project.repository.write({"prod.env": DOT_ENV, "web.env": "SMTP=$SECRET_KEY", "local.env": "A=1", "db.txt": "pw"})
    with monkeypatch.context() as shell:
        shell.setenv("LEVEL", "debug")
        shell.setenv("PERSONAL_TOKEN", "not-for-the-cluster")
        project.deploy("--env-file", "prod.env")

    assert "here: prod.env, web.env, local.env, secret db, LEVEL" in project.push().good()
    assert "secret db" in project.deploy(cwd=project.clone())
    assert project.revision == 1
    assert project.spec["env"] == PRODUCTION | {"LEVEL": "debug", "SMTP": "made-up-key-123", "A": "1"}
    listed = project.orca("secrets", "ls", "--project", project.name, "--json").good().json()
    assert listed["variables"] == {
        "A": ["local.env"],
        "ADMIN_PASSWORD": ["prod.env"],
        "DATABASE_URL": ["prod.env"],
        "LEVEL": [],
        "SECRET_KEY": ["prod.env"],
        "SMTP": ["web.env"],
    }
    assert [secret["id"] for secret in listed["secrets"]] == [f"{project.name}/db"]


def test_push_keeps_the_compose_files_and_the_mounted_env_file_and_a_rollback_keeps_the_earlier_ones(project):
    mount = '    volumes: ["./.env:/app/.env:ro"]\n'
    modes = {
        f"compose.{mode}.yaml": f"services: {{web: {{environment: {{MODE: {mode}}}}}}}" for mode in ("override", "prod")
    }
    project.repository.commit({"compose.yaml": f"name: shop\n{SHOP}{mount}", **modes})
    project.repository.write({".env": DOT_ENV + "#" * 600_000})
    project.deploy("-f", "compose.yaml", "-f", "compose.prod.yaml")
    assert "remembers: -f compose.yaml -f compose.prod.yaml" in project.push().good()
    assert project.revision == 1

    project.deploy("--forget", "file")
    assert project.spec["env"]["MODE"] == "override"
    project.orca("rollback", project.name, "--yes").good()
    project.push().good()
    assert project.spec["env"] == PRODUCTION | {"MODE": "prod"}


@pytest.mark.long
def test_variables_are_set_before_the_first_push_and_changed_without_a_checkout(project):
    file = project.node.file("production.env", DOT_ENV)
    project.orca("secrets", "import", file, "--env", "--project", project.name).good()
    project.push().good()
    assert project.spec["env"] == PRODUCTION

    project.orca("secrets", "set", f"{project.name}/LEVEL", "--env", stdin=b"$loud 'one'\n").good()
    project.orca("secrets", "rm", f"{project.name}/ADMIN_PASSWORD", "--env", "--yes").good()
    assert "no stored variable" in project.orca("secrets", "rm", f"{project.name}/TYPO", "--env", "--yes").err
    project.push().good()
    assert project.spec["env"] == PRODUCTION | {"LEVEL": "$loud 'one'", "ADMIN_PASSWORD": "admin"}

    table = project.orca("secrets", "ls", "--project", project.name).good().out
    assert "SECRET_KEY" in table
    assert "made-up" not in table


def test_only_a_deployer_of_the_project_reads_the_values(project):
    project.repository.write({".env": DOT_ENV})
    project.deploy()

    def read(*options):
        headers = {"authorization": f"Bearer {token(project.node, *options)}"}
        return fetch(project.node.api, "GET", f"/v1/projects/{project.name}/variables", headers=headers)

    assert "made-up-key-123" in read("--role", "deployer", "--project", project.name).text
    assert read("--role", "deployer", "--project", "neighbour").status == 403
    masked = read("--role", "viewer").text
    assert "SECRET_KEY" in masked
    assert "made" not in masked
    assert "made-up" not in json.dumps([project.node.get("/v1/audit").json(), project.node.events()])


def test_rollback_brings_the_variables_back_for_the_next_push(project):
    project.repository.write({".env": DOT_ENV})
    project.deploy()
    project.repository.write({".env": "SECRET_KEY=mistyped-key-789\n"})
    project.deploy()
    project.orca("rollback", project.name, "--yes").good()
    project.push().good()
    assert project.spec["env"] == PRODUCTION


@pytest.mark.parametrize(
    ("more", "committed", "lost"),
    [
        ("", {}, "ADMIN_PASSWORD, DATABASE_URL, SECRET_KEY"),
        ("", {".gitignore": "", ".env": "SECRET_KEY=dev\n"}, "ADMIN_PASSWORD, DATABASE_URL, SECRET_KEY"),
        ("    env_file: [{path: web.env, required: false}]\n", {}, "ADMIN_PASSWORD, DATABASE_URL, SECRET_KEY, SMTP"),
    ],
)
def test_push_stops_before_it_resets_what_an_earlier_release_has_not_stored(project, more, committed, lost):
    project.repository.commit({"compose.yaml": SHOP + more, **committed})
    project.repository.write({"web.env": "SMTP=mail\n"})
    project.deploy_as_earlier_release("--env-file", project.node.file("earlier.env", DOT_ENV))
    project.edit("RELEASE: one", "RELEASE: two")
    assert f"has not stored: {lost}; nothing was changed" in project.push().rejected()
    assert project.revision == 1

    project.deploy("--env-file", project.node.file("earlier.env", DOT_ENV))
    project.edit("LEVEL:-info", "LEVEL:-error")
    project.push().good()
    assert PRODUCTION.items() - project.spec["env"].items() == {("RELEASE", "one"), ("LEVEL", "info")}


@pytest.mark.long
def test_push_goes_on_if_an_earlier_release_used_no_variable_or_came_from_git(project):
    project.deploy_as_earlier_release()
    project.edit("RELEASE: one", "RELEASE: two")
    project.push().good()

    pushed = Project(project.node, f"{project.name}-git", project.repository)
    pushed.deploy_as_earlier_release("--note", project.repository.git("log", "-1", "--format=%h %s"))
    pushed.edit("LEVEL:-info", "LEVEL:-error")
    pushed.push().good()
    assert pushed.spec["env"]["LEVEL"] == "error"


def test_push_starts_a_directory_with_its_files_and_never_overwrites_them(project):
    mounts = '    volumes: ["./config:/config", "./config/keys:/keys:ro", "./data:/data", "./acme.json:/acme.json"]\n'
    files = {"config/app.conf": "port 1", "config/keys/run": "#!/bin/sh", "acme.json": ""}
    project.repository.write(files)
    (project.repository.path / "config/keys/run").chmod(0o755)
    project.repository.commit({"compose.yaml": SHOP + mounts})
    assert "./config is new, and starts in" in project.push().good()

    paths = project.paths
    root = Path(f"{project.node.data}-projects")
    assert paths == {
        "/config": root / project.name / "config",
        "/keys": root / project.name / "config/keys",
        "/data": root / project.name / "data",
        "/acme.json": root / project.name / "acme.json",
    }
    assert (paths["/keys"] / "run").stat().st_mode & stat.S_IXUSR
    assert stat.S_IMODE(root.stat().st_mode) == 0o700

    (paths["/config"] / "app.conf").write_text("saved by the app")
    assert ":ro" not in project.push().good() + project.deploy()
    project.repository.commit({"config/app.conf": "port 2"})
    assert "changed both on the server and in this deploy: ./config/app.conf" in project.push().rejected()
    assert (paths["/config"] / "app.conf").read_text() == "saved by the app"
    assert project.revision == 1

    project.repository.commit({"config/app.conf": "port 1"})
    project.orca("down", project.name, "--yes").good()
    assert f"./config is {paths['/config']}, which exists already" in project.push().good()
    assert (paths["/config"] / "app.conf").read_text() == "saved by the app"


def test_checkout_on_the_server_keeps_its_directory_and_its_saved_settings(project):
    mounts = '    volumes: ["./data:/data", "./settings.json:/app/settings.json"]\n'
    project.repository.commit({"compose.yaml": SHOP + mounts, "data/.gitkeep": ""})
    project.repository.commit({".gitignore": "settings.json", "settings.json": "{}"})
    project.deploy()
    checkout = project.repository.path
    assert project.paths == {"/data": checkout / "data", "/app/settings.json": checkout / "settings.json"}

    # The first deploy from elsewhere records which files the directory has, and replaces no replica for that.
    project.push().good()
    tracked = [value for name, value in project.spec["labels"].items() if name.startswith("orca.")]
    assert tracked
    assert all(value.endswith(FOUND_IN_PLACE) for value in tracked)
    project.deploy(cwd=project.clone())
    project.deploy()
    assert project.revision == 2
