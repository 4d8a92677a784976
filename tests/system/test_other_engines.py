"""Podman and rootless engines either run a service or say why they cannot."""

import os
import shutil

import pytest

from tests.support.hosts.cluster import running_cluster
from tests.support.hosts.engines import Docker, current_docker
from tests.support.images import WEB_IMAGE
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.third_party
ROOTLESS_SCRIPT = shutil.which("dockerd-rootless.sh") or "/usr/share/docker.io/contrib/dockerd-rootless.sh"
ROOTLESS = ("rootlesskit", "slirp4netns", "newuidmap")
SERVICE = f'[[service]]\nname = "{{}}"\nimage = "{WEB_IMAGE}"\npull = "never"\nstop_timeout = "1s"\n'
WEB = SERVICE.format("web") + 'port = 8080\npath = "/"\nplacement = { node = "n1" }\n'
WORKER = SERVICE.format("worker") + 'command = ["sleep", "600"]\nplacement = { node = "n1" }\n'


class Podman(Docker):
    def prepare(self, host):
        shutil.copytree("/etc/containers", host.path("/etc/containers"))

    def command(self, host):
        paths = ("--root", f"{host.directory}/storage", "--network-config-dir", f"{host.directory}/networks")
        return ["podman", *paths, "system", "service", "--time", "0", host.docker_url]


class RootlessDocker(Docker):
    """Runs as `nobody`, with subordinate IDs and a TUN device of its own."""

    def prepare(self, host):
        host.directory.parent.chmod(0o755)
        shutil.chown(host.directory, "nobody")
        for name in ("subuid", "subgid"):
            host.path(f"/etc/{name}").write_text("nobody:200000:65536\n")

    def as_nobody(self, host, *command):
        device = 'mount -t tmpfs net /dev/net && mknod -m 666 /dev/net/tun c 10 200 && exec "$@"'
        environ = (f"HOME={host.directory}", f"XDG_RUNTIME_DIR={host.directory}", f"PATH=/usr/sbin:{os.defpath}")
        nobody = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", "env", "-i", *environ)
        return ["sh", "-c", device, "sh", *nobody, *command]

    def command(self, host):
        return self.as_nobody(host, ROOTLESS_SCRIPT, "-H", host.docker_url)


class RootlessPodman(RootlessDocker):
    def prepare(self, host):
        super().prepare(host)
        Podman().prepare(host)

    def command(self, host):
        return self.as_nobody(host, "podman", "system", "service", "--time", "0", host.docker_url)


@pytest.fixture
def cluster(request):
    """A host with the engine of the parameter, and as many with Docker as it says."""
    engine, others, programs = request.param
    if missing := [one for one in programs if shutil.which(one) is None]:
        pytest.skip(f"needs {', '.join(missing)}")
    with running_cluster([engine, *[current_docker()] * others], has_workstation=False) as running:
        yield running


def deploy(host, text):
    path = host.path("service.toml")
    path.write_text(text)
    return host.orca("deploy", "service.toml")


def doctor(host):
    return " ".join(host.orca("doctor").out.split())


@pytest.mark.parametrize("cluster", [(Podman(), 2, ["podman"])], ids=["podman"], indirect=True)
def test_podman_runs_services_with_names_on_its_host_and_stays_out_of_the_tunnel(cluster):
    host, other, _ = cluster.hosts
    deploy(host, WEB + WORKER).good()
    until(lambda: other.request("/") == "default/web\n", "the other node proxies to the replica")
    assert host.orca("exec", "worker", "--", "wget", "-qO-", "http://web:8080").good().out == "default/web\n"

    host.docker("kill", host.docker("ps", "-qf", "name=default-worker").strip())
    until(lambda: "exit code 137" in host.orca("events").out, "the exit is noticed")
    assert host.orca("run", "worker", "--", "sh", "-c", "exit 3").code == 3
    host.path("Dockerfile").write_text(f"FROM {WEB_IMAGE}\nENV BUILT=1\n")
    host.path("service.toml").write_text('[[service]]\nname = "built"\nbuild = "."\nport = 8080\n')
    host.orca("deploy", "service.toml").good()

    until(lambda: "cannot set up its tunnel" in doctor(host), "the tunnel is refused")
    assert "orca0" not in host.network.run("ip", "link")
    assert "n1 uses Podman" in doctor(other)


@pytest.mark.parametrize(
    "cluster",
    [(RootlessDocker(), 0, [ROOTLESS_SCRIPT, *ROOTLESS]), (RootlessPodman(), 0, ["podman", *ROOTLESS])],
    ids=["docker", "podman"],
    indirect=True,
)
def test_rootless_engine_runs_workers_and_reports_why_it_cannot_serve(cluster):
    (host,) = cluster.hosts
    port = free_port()
    published = SERVICE.format("published") + f'ports = ["{port}:8080"]\nhealth = {{ exec = ["true"] }}\n'
    deploy(host, WORKER + published).good()
    until(lambda: host.request("/", f"127.0.0.1:{port}") == "default/published\n", "the published port responds")
    failed = deploy(host, WEB)
    assert failed.code == 1, str(failed)
    assert "in a network namespace that Orca cannot reach; hint: Run Docker as root" in failed.err
    assert "n1 uses rootless" in doctor(host)
