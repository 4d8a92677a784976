"""A component from componentize-py and containers on another host call each other by name."""

import json
import shutil
from urllib.parse import urlencode

import pytest

from tests.support.hosts.cluster import wait_for
from tests.support.wasm_apps.build import machine_code, python_app

pytestmark = [pytest.mark.steps, pytest.mark.wasm_apps]
SECRET = "a-token-for-the-backend"
NGINX = """events {} http { server { listen 80;
  location /whoami { return 200 $http_authorization; }
  location /back { resolver 127.0.0.11; set $app app; proxy_pass http://$app/; }
} }"""
SERVICES = f"""
[[service]]
name = "app"
module = "app.wasm"
domain = "app.localhost"
files = {{ "/run/secrets/token" = {{ secret = "token" }} }}
placement.node = "n1"
deploy.deadline = "10m"

[[service]]
name = "backend"
image = "nginx:stable"
port = 80
domain = "backend.localhost"
files = {{ "/etc/nginx/nginx.conf" = {{ text = {json.dumps(NGINX)} }} }}
placement.node = "n2"
"""


def ask(cluster, action, **query):
    response = cluster.request(cluster.hosts[0], "app.localhost", f"/{action}?{urlencode(query)}")
    assert response.status == 200, response
    return json.loads(response.text)


def test_component_reads_a_secret_and_calls_a_container_on_another_host(cluster):
    first, second, _ = cluster.live
    shutil.copy(python_app(), cluster.workstation.path("app.wasm"))
    shutil.copytree(machine_code(), first.data / "wasm/aot", dirs_exist_ok=True)
    cluster.workstation.path("service.toml").write_text(SERVICES)
    cluster.workstation.path("secrets.env").write_text(f"token={SECRET}\n")
    cluster.orca("secrets", "import", "secrets.env")
    cluster.orca("deploy", "service.toml")
    assert [replica.host for replica in cluster.ready_replicas("default/backend")] == [second]

    reply = ask(cluster, "fetch", url="http://backend/whoami", token_file="/run/secrets/token")
    assert (reply["status"], reply["body"]) == (200, SECRET)


def test_component_sockets_reach_one_replica_by_name(cluster):
    text = "GET /whoami HTTP/1.0\r\nauthorization: raw\r\n\r\n"
    wait_for(lambda: isinstance(ask(cluster, "lookup", host="backend-1"), str), "the replica has an address")
    assert ask(cluster, "tcp", host="backend-1", port=80, text=text).endswith("\r\n\r\nraw")


def test_container_calls_the_component(cluster):
    assert cluster.request(cluster.hosts[1], "backend.localhost", "/back").text == '"Hello from Python"'
    cluster.orca("rm", "--yes", "app", "backend")
