"""Build and cache images of servers that clients reach without a route, and the Python libraries of those clients."""

import fcntl
import hashlib
import importlib
import re
import shutil
import sys
from functools import cache
from pathlib import Path

from tests.support.hosts.image_layers import (
    ISOLATED,
    SITE_PACKAGES,
    UNUSED,
    bootstrap,
    image_layers,
    install_wheels,
    pack,
    run,
)
from tests.support.hosts.registry import PATH
from tests.support.paths import CACHE
from tests.support.scratch import scratch_directory

SERVER_WHEELS = ("wsgidav<5", "cheroot<12", "python-socketio<6", "flask<4")
CLIENT_WHEELS = ("python-socketio[client]<6", "pika<1.4")
FRONTS = ("/usr/bin/caddy", "/usr/bin/ssh")
INSTALL = r"""
printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
export DEBIAN_FRONTEND=noninteractive
apt-get -qq update
apt-get -qqy --no-install-recommends -o Dpkg::Options::=--force-unsafe-io install rabbitmq-server openssh-server git
printf 'loopback_users.guest = false\nlog.console = true\n' >/etc/rabbitmq/rabbitmq.conf
"""
"""RabbitMQ gets the two settings that its official image has."""
START_GIT = """
mkdir -p /run/sshd ~/.ssh
echo "$PUBLIC_KEY" >~/.ssh/authorized_keys
git init -q --bare /git/project.git
exec /usr/sbin/sshd -D -e
"""
DEBIAN_IMAGES = {
    "rabbitmq:3": {
        "Cmd": ["/usr/lib/rabbitmq/bin/rabbitmq-server"],
        "Env": [PATH, "HOME=/var/lib/rabbitmq", "LANG=C.UTF-8"],
        "Volumes": {"/var/lib/rabbitmq": {}},
    },
    "git-server:1": {"Cmd": ["sh", "-ec", START_GIT], "Env": [PATH]},
}


def push_python_servers(registry):
    layers = [image_layers()[0], _cached("python-servers.tar.gz", SERVER_WHEELS, _build_python_servers)]
    registry.push_layers("python-servers:1", {"Cmd": ["python3"], "Env": [PATH]}, list(map(Path.read_bytes, layers)))


def push_debian_servers(registry):
    layer = _cached("debian-servers.tar.gz", INSTALL, _build_debian_servers).read_bytes()
    for image, settings in DEBIAN_IMAGES.items():
        registry.push_layers(image, settings, [layer])


def push_fronts(registry):
    """Serve Python with this machine's Caddy and SSH client."""
    layers = [image_layers()[0], _cached("fronts.tar.gz", FRONTS, _build_fronts)]
    settings = {"Env": [PATH, "LD_LIBRARY_PATH=/usr/local/lib"]}
    registry.push_layers("fronts:1", settings, list(map(Path.read_bytes, layers)))


@cache
def client_library(name):
    """Import `socketio` or `pika`. Only these tests need them, so they are not among the development tools."""
    sys.path.append(str(_cached("client-libraries", CLIENT_WHEELS, _install_clients) / SITE_PACKAGES))
    return importlib.import_module(name)


def _cached(name, recipe, build):
    CACHE.mkdir(parents=True, exist_ok=True)
    path = CACHE / f"{hashlib.sha256(repr(recipe).encode()).hexdigest()[:16]}-{name}"
    with (CACHE / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not path.exists():
            build(path)
    return path


def _build_python_servers(layer):
    with scratch_directory() as root:
        install_wheels(root, *SERVER_WHEELS)
        pack(root, [SITE_PACKAGES], (), layer)


def _build_fronts(layer):
    libraries = {path for path in re.findall(r"=> (/\S+)", run("ldd", *FRONTS)) if "/libc.so" not in path}
    with scratch_directory() as root:
        for directory, files in (("usr/local/bin", FRONTS), ("usr/local/lib", libraries)):
            (root / directory).mkdir(parents=True)
            for file in files:
                shutil.copy(file, root / directory)
        pack(root, ["usr/local"], (), layer)


def _build_debian_servers(layer):
    with scratch_directory() as scratch:
        root = scratch / "root"
        bootstrap(root, "ca-certificates")
        shutil.copy("/etc/hosts", root / "etc")
        run(*ISOLATED, f"--root={root}", "sh", "-ec", INSTALL)
        pack(root, ["."], (*UNUSED, "usr/lib/python3*", "etc/hosts", "etc/resolv.conf"), layer)


def _install_clients(directory):
    draft = directory.with_suffix(".partial")
    shutil.rmtree(draft, ignore_errors=True)
    install_wheels(draft, *CLIENT_WHEELS)
    draft.rename(directory)
