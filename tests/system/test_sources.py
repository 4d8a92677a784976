"""One project is deployed from a workstation, a second checkout, a push and a webhook, and stays the same."""

import contextlib
import hashlib
import hmac
import json

import pytest

from tests.process.daemon.git_host import git_host
from tests.support.apps.neighbour import Neighbour
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.network import entered
from tests.support.hosts.total_loss import destroy_and_restore
from tests.support.http_client import request
from tests.support.images import WEB_IMAGE
from tests.support.s3_server import CREDENTIALS, running_s3

pytestmark = pytest.mark.steps
DOMAIN = "shop.test"
WEB = "shop/web"
FILES = {
    "compose.yaml": f"""\
name: shop
x-orca: {{failover: true}}
services:
  web:
    build: .
    environment:
      SECRET_KEY: ${{SECRET_KEY}}
      ADMIN_PASSWORD: ${{ADMIN_PASSWORD:-admin}}
    volumes: ["./config:/etc/app", "./data:/data", "./banner:/etc/banner"]
    expose: ["80"]
    stop_grace_period: 1s
    x-orca: {{domain: {DOMAIN}}}
""",
    "Dockerfile": 'FROM python:3.11-slim\nCOPY . /app\nCMD ["python3", "/app/shop.py"]\n',
    "shop.py": """\
import os
from http.server import BaseHTTPRequestHandler, HTTPServer

class Shop(BaseHTTPRequestHandler):
    def do_POST(self):
        with open("/data/rows", "a") as rows:
            print(self.path[1:], file=rows)
        self.do_GET()

    def do_GET(self):
        page = " ".join((os.environ["SECRET_KEY"], os.environ["ADMIN_PASSWORD"], open("/data/rows").read()))
        self.send_response(200)
        self.send_header("Content-Length", len(page))
        self.end_headers()
        self.wfile.write(page.encode())

HTTPServer(("", int(open("/etc/app/port").read())), Shop).serve_forever()
""",
    "config/port": "80\n",
    "config/title": "Shop\n",
    "banner": "Welcome\n",
    ".gitignore": ".env\ndata\n",
    ".dockerignore": ".env\ndata\n",
    ".env": "SECRET_KEY=made-up-key-123\nADMIN_PASSWORD=made-up-word-456\n",
    "data/rows": "first\n",
}


class Shop:
    """The project's checkouts on the workstation, and what its site must show."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.laptop = cluster.workstation
        self.rows = ["first"]
        self.hook = None
        for name, text in FILES.items():
            file = self.laptop.path(f"ann/{name}")
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
        self.laptop.path("ann/data/rows").chmod(0o600)
        self.shell("cd ann; git init -q -b main; git add .; git commit -qm 'Open the shop'")
        self.shell("umask 002; git clone -q ann bob")

    def shell(self, script):
        done = self.laptop.run("sh", "-ec", script).good()
        return done.out + done.err

    def deploy(self, checkout, *options):
        done = self.laptop.orca("deploy", checkout, *options).good()
        return done.out + done.err

    def notify(self):
        """Announce a new commit as a git host does, and wait until the webhook has deployed it."""
        commit = self.shell("cd ann; git commit -q --allow-empty -m 'Change nothing'; git rev-parse HEAD").strip()
        body = json.dumps({"ref": "refs/heads/main"}).encode()
        signature = hmac.new(self.hook["secret"].encode(), body, hashlib.sha256).hexdigest()
        headers = {"host": DOMAIN, "x-github-event": "push", "x-hub-signature-256": f"sha256={signature}"}
        host, path = self.cluster.live[0], self.hook["webhook"]["address"].removeprefix(f"https://{DOMAIN}")
        response = request(self.cluster.client, "POST", f"http://{host.address}{path}", headers=headers, body=body)
        assert response.status == 202, response
        wait_for(lambda: host.ask("/v1/webhooks")["webhooks"][0].get("commit") == commit, "the webhook has deployed")

    def write(self):
        row = f"row{len(self.rows)}"
        response = self.cluster.request(self.cluster.live[0], DOMAIN, f"/{row}", "POST")
        assert response.status == 200, response
        self.rows.append(row)

    def check(self):
        def page():
            response = self.cluster.request(self.cluster.live[0], DOMAIN, "/")
            return response.status == 200 and response

        shown = wait_for(page, "the shop responds").text.split()
        assert shown == ["made-up-key-123", "made-up-word-456", *self.rows]

    def deploy_from_everywhere(self):
        """Assert that no source replaces the replica or makes a revision, and that each keeps the data."""
        (replica,) = self.cluster.ready_replicas(WEB)
        before = self.cluster.service(WEB)["revision"], replica.container["Id"]
        sources = {
            "the workstation": lambda: self.deploy("ann"),
            "a second checkout": lambda: self.deploy("bob"),
            "a push": lambda: self.shell("cd ann; git push orca::shop main"),
            "a webhook": self.notify,
        }
        for name, deploy in sources.items():
            self.write()
            said = deploy() or ""
            assert ("has stored" in said) == (name in {"a second checkout", "a push"}), said
            assert ":ro" not in said
            (replica,) = self.cluster.ready_replicas(WEB)
            assert (self.cluster.service(WEB)["revision"], replica.container["Id"]) == before, f"{name}: {said}"
            self.check()


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True, has_disks=True) as running:
        yield running


@pytest.fixture(scope="module")
def shop(cluster):
    return Shop(cluster)


@pytest.fixture(scope="module")
def neighbour(cluster):
    return Neighbour(cluster).deploy()


@pytest.fixture(scope="module")
def repository(cluster, shop):
    """The address of a git host that has the first checkout's commits."""
    with contextlib.ExitStack() as stack:
        with entered(f"/run/netns/{cluster.client.name}"):
            host = stack.enter_context(git_host(shop.laptop.path("."), cluster.client.address))
        yield host.address("ann/.git")


@pytest.mark.usefixtures("neighbour")
def test_first_deploy_brings_its_directories_along(cluster, shop, repository):
    refused = shop.laptop.orca("deploy", "ann")
    assert refused.code
    assert "sends untracked files to the new ./data (1 file, 6 B): rows" in refused.err
    said = shop.deploy("ann", "--yes")
    assert "./config is new" in said
    assert "(2 files, 8" in said
    shop.check()
    assert cluster.orca("exec", WEB, "--", "ls", "-l", "/data/rows").out.startswith("-rw------- ")
    assert not any(host.path(shop.laptop.project).exists() for host in cluster.hosts)
    shop.hook = shop.laptop.json("webhook", "create", repository, "--project", "shop", "--domain", DOMAIN)


def test_later_deploys_change_nothing(shop):
    shop.deploy_from_everywhere()


def test_tracked_file_is_updated_in_the_pool_and_in_a_preview(cluster, shop):
    def title(service=WEB):
        return cluster.orca("exec", service, "--", "cat", "/etc/app/title").out

    shop.laptop.path("bob/config/title").write_text("Sale\n")
    shop.deploy("bob", "-p", "pr", "--data-from", "shop", "--env-file", "ann/.env")
    assert (title("pr/web"), title()) == ("Sale\n", "Shop\n")
    cluster.orca("down", "pr", "--volumes", "--yes")

    before = cluster.service(WEB)["revision"]
    shop.deploy("bob")
    assert title() == "Sale\n"
    cluster.orca("switchover", "shop")
    cluster.orca("rollback", WEB, "--to", str(before))
    assert title() == "Shop\n"
    shop.shell("git -C bob checkout -q config")
    shop.check()


def test_preview_mentions_a_single_file_only_once_the_app_has_written_to_it(cluster, shop):
    def preview_output():
        said = shop.deploy("bob", "-p", "pr", "--data-from", "shop", "--env-file", "ann/.env")
        assert cluster.orca("exec", "pr/web", "--", "cat", "/etc/banner").out == "Welcome\n"
        cluster.orca("down", "pr", "--volumes", "--yes")
        return said

    assert "banner" not in preview_output()
    cluster.orca("exec", WEB, "--", "sh", "-c", "echo Closed >/etc/banner")
    assert "pr/web gets /etc/banner from the release, without what shop has written" in preview_output()


def test_files_go_to_the_node_that_runs_the_service(cluster, shop):
    shop.shell("mkdir -p media/files; head -c 20000000 /dev/zero >media/files/film")
    service = {"image": WEB_IMAGE, "command": "sleep 999", "volumes": ["./files:/files"], "stop_grace_period": "0s"}
    shop.laptop.path("media/compose.yaml").write_text(json.dumps({"services": {"player": service}}))
    with cluster.placing_on(cluster.hosts[2]):
        cluster.hosts[0].terminal.orca("deploy", "media").good()
    assert " 20000000 " in cluster.orca("exec", "media/player", "--", "ls", "-l", "/files/film").out

    shop.shell("echo short >media/files/film")
    assert "not in git, and so may be data: ./files/film" in cluster.hosts[0].terminal.orca("deploy", "media").err
    cluster.hosts[0].terminal.orca("deploy", "media", "--yes").good()
    assert cluster.orca("exec", "media/player", "--", "cat", "/files/film").out == "short\n"
    cluster.orca("exec", "media/player", "--", "sh", "-c", "echo recorded >/files/film")
    shop.shell("echo long >media/files/film")
    assert "changed both on the server" in cluster.hosts[0].terminal.orca("deploy", "media").err
    cluster.orca("down", "media", "--volumes", "--yes")


def test_later_deploys_change_nothing_after_a_takeover(cluster, shop, neighbour):
    shop.write()
    (replica,) = cluster.ready_replicas(WEB)
    replica.host.cut_power()
    shop.check()
    neighbour.check()
    shop.deploy_from_everywhere()
    cluster.power_on(replica.host)


def test_later_deploys_change_nothing_after_a_restore_of_the_cluster(cluster, shop):
    with running_s3(cluster.client) as url:
        cluster.create_recovery_key()
        for machine in (cluster.hosts[0], shop.laptop):
            machine.env = machine.env | CREDENTIALS
        cluster.orca("backup", "repository", url, "--every", "0", "--verify-every", "0")
        cluster.orca("backup", "now")
        destroy_and_restore(cluster, url)
        shop.check()
        shop.deploy_from_everywhere()
