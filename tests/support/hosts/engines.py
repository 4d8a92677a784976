"""The container engines that a test host can run."""

import functools
import json
from dataclasses import dataclass
from pathlib import Path

from tests.support.hosts.docker_release import current_docker_directory
from tests.support.images import docker

UFW = """#!/bin/sh
root={root} data=/var/lib/ufw
if ! [ -d $data ]; then
    mkdir -p $data/lib/ufw && cp -r $root/etc $data
    cp $root/usr/share/ufw/ufw.conf $root/usr/share/ufw/iptables/*.rules $data/etc/ufw
    sed -i "s,^IPT_SYSCTL=,&$data," $data/etc/default/ufw
fi
PYTHONPATH=$root/usr/lib/python3/dist-packages exec python3 $root/usr/sbin/ufw --rootdir=$root --datadir=$data "$@"
"""


@dataclass(frozen=True)
class Docker:
    """A `dockerd`. `directory` has an unpacked release with its programs in `bin`; by default the machine's runs."""

    directory: Path | None = None
    has_containerd_store: bool = False
    options: tuple[str, ...] = ()

    def command(self, host):
        """Return the command that serves the Docker API at `host.docker_url`."""
        options = [*self.options]
        if self.has_containerd_store:
            options += ["--feature", "containerd-snapshotter=true"]
        if host.mirror:  # without the scheme in `--insecure-registry`, the BuildKit of Docker 20.10 insists on HTTPS
            options += ["--registry-mirror", host.mirror, "--insecure-registry", host.mirror]
        return [
            "dockerd", "--data-root", f"{host.directory}/docker", "--exec-root", f"{host.directory}/exec",
            "--pidfile", f"{host.directory}/docker.pid", "-H", host.docker_url, *options,
        ]  # fmt: skip

    def prepare(self, host):
        """Add what the engine needs to a host's empty disk. An unpacked release also brings `ufw`."""
        if self.directory:
            host.path("/opt/bin").mkdir(parents=True)
            host.path("/opt/bin/ufw").write_text(UFW.format(root=self.directory / "root"))
            host.path("/opt/bin/ufw").chmod(0o755)


def current_docker(*options):
    """Return Docker 28 or later with the containerd image store, which system tests run unless they say otherwise."""
    return Docker(current_docker_directory(), has_containerd_store=True, options=options)


def old_docker():
    """Return the machine's engine with the classic image store: Docker 20.10 on Debian 12."""
    return Docker()


@functools.cache
def docker_plugins():
    """Return the programs of the machine's Docker CLI plugins, by name."""
    plugins = json.loads(docker("info", "--format", "{{json .ClientInfo.Plugins}}")) or ()
    return {one["Name"]: Path(one["Path"]).resolve() for one in plugins}
