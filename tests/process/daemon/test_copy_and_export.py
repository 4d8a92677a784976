"""`orca cp`, `export`, `inspect` and `context` with real containers, through a node that does not run them."""

import io
import json
import stat
import tarfile

import pytest

from orca.errors import InvalidRequestError, NotFoundError
from tests.support.daemon import running_node
from tests.support.http_client import fetch
from tests.support.images import WEB_IMAGE, busybox_tar, docker
from tests.support.local_cluster import Peer
from tests.support.orca.cli.in_process import invoke
from tests.support.paths import ROOT
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, pytest.mark.long]
COMPOSE = f"""
name: shop
services:
  app:
    image: {WEB_IMAGE}
    pull_policy: never
    command: [sleep, "1000"]
    stop_grace_period: 1s
    restart: unless-stopped
    environment: {{KEY: "${{secrets.KEY}}"}}
    healthcheck: {{test: [CMD, "true"], interval: 200ms}}
    volumes: ["./conf:/conf:ro", "data:/data"]
  built:
    build: .
    scale: 0
volumes: {{data: {{}}}}
"""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    """A node with Docker and the services, and one without either."""
    with running_node() as docker_node:
        made = docker_node.cli("token", "create", "--json").good().json()
        other_node = Peer(tmp_path_factory.mktemp("far"), name="far", peers=(made["peer"],), token=made["token"])
        docker_node.file("shop/conf/app.conf", "setting")
        docker_node.file("shop/Dockerfile", f"FROM {WEB_IMAGE}\nLABEL orca-test={docker_node.cluster}\n")
        docker_node.file(
            "shop/compose.yaml", COMPOSE.replace("build: .", f"build: .\n    image: built-{docker_node.cluster}")
        )
        docker_node.cli("secrets", "set", "KEY", "--project", "shop", stdin=b"hunter2-value").good()
        docker_node.cli("deploy", "shop", str(ROOT / "orca" / "examples" / "hello")).good()
        try:
            other_node.start()
            until(lambda: other_node.ready("shop/app", 1), "the second node knows the services")
            yield docker_node, other_node
        finally:
            other_node.kill()
            docker("rmi", "-f", f"built-{docker_node.cluster}")


@pytest.fixture
def here(nodes, tmp_path, monkeypatch):
    monkeypatch.setenv("ORCA_NODE", f"127.0.0.1:{nodes[1].api}")
    monkeypatch.chdir(tmp_path)
    return tmp_path


def tree(root):
    return {str(path.relative_to(root)): path.lstat().st_mode for path in root.rglob("*")}


async def test_export_deploys_as_unchanged(here, capsys):
    await invoke("export")
    text = capsys.readouterr().out
    assert "${secrets.KEY}" in text
    assert "hunter2" not in text
    (here / "all.toml").write_text(text)
    await invoke("deploy", "all.toml", "--json")
    assert [one["action"] for one in json.loads(capsys.readouterr().out)["changes"]] == ["nothing"] * 3

    await invoke("export", "-o", "saved")
    module = (ROOT / "orca" / "examples" / "hello" / "hello.wat").read_bytes()
    assert module in [path.read_bytes() for path in (here / "saved" / "blobs").iterdir()]
    assert not await invoke("plan", "saved")


def test_api_export_deploys_as_unchanged_after_its_tag_has_moved(nodes):
    node = nodes[0]
    tag = f"moved-{node.cluster}"
    docker("tag", WEB_IMAGE, tag)
    spec = node.get("/v1/services/shop/built").json()["spec"]
    spec |= {"name": "moved", "source": {**spec["source"], "image": tag}, "ports": [{"port": 80}]}
    spec["routes"] = [{"path": "/a", "new_path": "/b"}]  # a file would also set strip_path
    deployed = node.post("/v1/deploys", {"specs": [spec]})
    assert deployed.status == 202, deployed.text
    docker("import", "--change", "ENV MOVED=1", "-", tag, stdin=busybox_tar())

    def send(service, path):
        exported = node.get(f"/v1/services/{service}/export").json()
        assert "hunter2" not in exported["text"]
        headers = {"content-type": exported["media_type"]}
        return fetch(node.api, "POST", path, body=exported["text"].encode(), headers=headers).json()

    try:
        assert node.get("/v1/services/shop/moved/export").json()["inexact"] == ["routes"]
        assert send("shop/moved", "/v1/plan")["services"][0]["action"] == "update"
        for service in ("shop/app", "shop/built", "shop/moved", "default/hello"):
            assert [one["action"] for one in send(service, "/v1/deploys?keep_images=true")["changes"]] == ["nothing"]
    finally:
        fetch(node.api, "DELETE", "/v1/services/shop/moved")
        docker("rmi", tag)


async def test_directory_keeps_its_modes_and_links_in_both_directions(here):
    source = here / "site"
    (source / "sub").mkdir(parents=True, mode=0o750)
    (source / "run.sh").write_bytes(b"\xff" * 1_000_000)
    (source / "run.sh").chmod(0o741)
    (source / "hard").hardlink_to(source / "run.sh")
    (source / "link").symlink_to("/data/new/run.sh")
    await invoke("cp", "site", "app:/data/new")
    await invoke("cp", "app:/data/new", "back")
    assert tree(here / "back") == tree(source)
    assert (here / "back" / "hard").samefile(here / "back" / "run.sh")

    await invoke("cp", "site/", "app:data/new")
    await invoke("cp", "site/.", "app:/data/new/sub/")
    await invoke("cp", "app.1:/data/new/.", "back")
    assert tree(here / "back" / "site") == tree(here / "back" / "sub") == tree(source)

    await invoke("cp", "app:/data/new/link", ".")
    assert stat.S_ISLNK((here / "link").lstat().st_mode)
    await invoke("cp", "-L", "app:/data/new/link", "followed")
    assert (here / "followed").read_bytes() == (source / "run.sh").read_bytes()


@pytest.mark.parametrize(
    ("source", "destination", "error"),
    [
        ("app:/missing", "out", NotFoundError),
        ("missing", "app:/tmp", NotFoundError),
        ("file", "app:/missing/", NotFoundError),
        ("file", "app:/missing/file", NotFoundError),
        ("app:/conf/app.conf", "missing/", NotFoundError),
        ("app:/conf/app.conf/", "out", InvalidRequestError),
        ("app:/conf", "file", InvalidRequestError),
        ("file", "app:/conf/", InvalidRequestError),
        ("file", "hello:/", InvalidRequestError),
        ("app:/conf", "app:/tmp", InvalidRequestError),
    ],
)
async def test_failed_cp_changes_nothing(here, source, destination, error):
    (here / "file").write_text("mine")
    with pytest.raises(error):
        await invoke("cp", source, destination)
    assert [path.read_text() for path in here.iterdir()] == ["mine"]


def test_tar_stream_is_extracted_and_audited(nodes):
    docker_node, other_node = nodes
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        tar.addfile(tarfile.TarInfo("streamed"))
    other_node.cli("cp", "-", "app:/data", stdin=archive.getvalue()).good()
    assert docker_node.cli("cp", "app:/data/streamed", "-").good().out.startswith("streamed\0")
    wanted = {("copy_to", "shop/app.1: /data"), ("copy_from", "shop/app.1: /data/streamed")}
    until(
        lambda: wanted <= {(one["action"], one["subject"]) for one in docker_node.get("/v1/audit").json()["records"]},
        "both copies are audited",
    )


async def test_inspect_describes_services_replicas_and_nodes(here, capsys):
    await invoke("inspect", "app", "app.1", "far")
    service, replica, node = json.loads(capsys.readouterr().out)
    assert (service["kind"], service["spec"]["source"]["image"]) == ("service", WEB_IMAGE)
    assert (replica["kind"], replica["id"]) == ("replica", service["allocations"][0]["id"])
    assert (node["kind"], node["member"]["state"]) == ("node", "alive")


def test_shell_switches_contexts_redirects_and_asks(nodes, here, monkeypatch):
    docker_node, other_node = nodes
    monkeypatch.setenv("XDG_CONFIG_HOME", str(here))
    lines = f"""
        context add far 127.0.0.1:{other_node.api} && context use far
        status | head 1 > out
        ls -q >> out
        what's wrong with app? > answer
    """
    assert docker_node.cli("shell", stdin=lines.encode(), cwd=here).good().out == ""
    first, *names = (here / "out").read_text().splitlines()
    assert "seen by far" in first
    assert names == ["hello", "shop/app", "shop/built"]
    assert "shop/app" in (here / "answer").read_text()
