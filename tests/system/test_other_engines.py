"""Podman and rootless engines either run a service or say why they cannot."""

import os
import shutil
from pathlib import Path

import pytest

from tests.support.commands import Finished
from tests.support.images import WEB_IMAGE, docker
from tests.support.ports import free_port
from tests.support.waiting import until
from tests.system.computers import SETTLE_S, join_all
from tests.system.machines import Machine, machines, need_engines

pytestmark = [pytest.mark.docker, pytest.mark.nightly]
ROOTLESS_SCRIPT = shutil.which("dockerd-rootless.sh") or "/usr/share/docker.io/contrib/dockerd-rootless.sh"
SERVICE = f'[[service]]\nname = "{{}}"\nimage = "{WEB_IMAGE}"\npull = "never"\nstop_timeout = "1s"\n'
WEB = SERVICE.format("web") + 'port = 8080\npath = "/"\nplacement = { node = "n1" }\n'
WORKER = SERVICE.format("worker") + 'command = ["sleep", "600"]\nplacement = { node = "n1" }\n'


class Podman(Machine):
    def mount_script(self) -> str:
        return f"{super().mount_script()}; mount -t tmpfs locks /dev/shm"

    def engine_command(self) -> list[str]:
        paths = ("--root", f"{self.directory}/storage", "--network-config-dir", f"{self.directory}/networks")
        return ["podman", *paths, "system", "service", "--time", "0", self.engine]


class Rootless(Machine):
    """Runs its engine as `nobody`, with subordinate IDs and a TUN device that exist only in its mount namespace."""

    def mount_script(self) -> str:
        self.directory.parent.chmod(0o755)
        shutil.chown(self.directory, "nobody")
        (self.directory / "ids").write_text("nobody:200000:65536\n")
        ids = "; ".join(f"mount --bind {self.directory}/ids /etc/{name}" for name in ("subuid", "subgid"))
        devices = "mount -t tmpfs net /dev/net; mknod -m 666 /dev/net/tun c 10 200; mount -t tmpfs locks /dev/shm"
        return f"{super().mount_script()}; {ids}; {devices}"

    def as_nobody(self, *command: str) -> list[str]:
        environ = (f"HOME={self.directory}", f"XDG_RUNTIME_DIR={self.directory}", f"PATH=/usr/sbin:{os.defpath}")
        return ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", "env", "-i", *environ, *command]


class RootlessDocker(Rootless):
    def engine_command(self) -> list[str]:
        return self.as_nobody(ROOTLESS_SCRIPT, "-H", self.engine)


class RootlessPodman(Rootless):
    def engine_command(self) -> list[str]:
        return self.as_nobody("podman", "system", "service", "--time", "0", self.engine)


def need(*programs: str) -> None:
    need_engines()
    if missing := [one for one in programs if shutil.which(one) is None]:
        pytest.skip(f"needs {', '.join(missing)}")


def deploy(host: Machine, text: str) -> Finished:
    path = host.directory / "service.toml"
    path.write_text(text)
    return host.orca("deploy", str(path))


def doctor(host: Machine) -> str:
    return " ".join(host.orca("doctor").out.split())


def test_podman_runs_services_with_names_on_its_host_and_stays_out_of_the_tunnel(tmp_path: Path) -> None:
    need("podman")
    with machines(3, kinds=[Podman]) as (hosts, _):
        host, other, _ = hosts
        join_all(hosts)
        deploy(host, WEB + WORKER).good()
        until(lambda: other.request("/") == "default/web\n", "the other node proxies to the replica", SETTLE_S)
        assert host.orca("exec", "worker", "--", "wget", "-qO-", "http://web:8080").good().out == "default/web\n"

        docker("kill", docker("ps", "-qf", "name=default-worker", host=host.engine).strip(), host=host.engine)
        until(lambda: "exit code 137" in host.orca("events").out, "the exit is noticed")
        assert host.orca("run", "worker", "--", "sh", "-c", "exit 3").code == 3
        (tmp_path / "Dockerfile").write_text(f"FROM {WEB_IMAGE}\nENV BUILT=1\n")
        (tmp_path / "service.toml").write_text('[[service]]\nname = "built"\nbuild = "."\nport = 8080\n')
        host.orca("deploy", str(tmp_path / "service.toml")).good()

        until(lambda: "cannot set up its tunnel" in doctor(host), "the tunnel is refused", SETTLE_S)
        assert "orca0" not in host.host.run("ip", "link")
        assert "n1 uses Podman" in doctor(other)


@pytest.mark.parametrize(("kind", "program"), [(RootlessDocker, ROOTLESS_SCRIPT), (RootlessPodman, "podman")])
def test_rootless_engine_runs_workers_and_reports_why_it_cannot_serve(kind: type[Machine], program: str) -> None:
    need(program, "rootlesskit", "slirp4netns", "newuidmap")
    with machines(1, kinds=[kind]) as ((host,), _):
        join_all([host])
        port = free_port()
        published = SERVICE.format("published") + f'ports = ["{port}:8080"]\nhealth = {{ exec = ["true"] }}\n'
        deploy(host, WORKER + published).good()
        until(lambda: host.request("/", f"127.0.0.1:{port}") == "default/published\n", "the published port responds")
        failed = deploy(host, WEB)
        assert failed.code == 1, str(failed)
        assert "in a network namespace that Orca cannot reach; hint: Run Docker as root" in failed.err
        assert "n1 uses rootless" in doctor(host)
