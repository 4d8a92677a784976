"""Build and cache the image layers with Postgres, Redis, nginx, etcd, iperf3, Python and the example's requirements."""

import fcntl
import hashlib
import platform
import subprocess
import sys
from pathlib import Path

from tests.support.debian import apt_mirror
from tests.support.paths import CACHE, ROOT
from tests.support.scratch import scratch_directory

EXAMPLE = ROOT / "orca" / "examples" / "guestbook"
REQUIREMENTS = EXAMPLE / "app" / "requirements.txt"
PACKAGES = "postgresql,redis-server,nginx-light,python3,etcd-server,etcd-client,iperf3"
SITE_PACKAGES = "usr/local/lib/python3.11/dist-packages"
PIP_FOR_IMAGES = (sys.executable, "-m", "pip", "--python=/usr/bin/python3")
"""The images have Debian's Python, and pip chooses dependencies by the one that it runs on."""
UNUSED = (
    "dev/*", "var/cache/*", "var/lib/apt", "var/lib/dpkg", "var/lib/postgresql/*", "etc/ssl/private/*",
    "usr/share/doc", "usr/share/man", "usr/share/info", "usr/share/locale", "usr/share/i18n", "usr/share/perl*",
    "usr/bin/perl*", "usr/lib/*/perl*", "usr/lib/*/libperl*", "usr/lib/*/gconv", "usr/lib/apt", "usr/lib/*/libapt*",
    "usr/lib/*/libLLVM*", "usr/lib/*/libz3*", "usr/lib/postgresql/*/lib/bitcode", "usr/lib/postgresql/*/lib/llvmjit*",
    "usr/share/postgresql/*/man", "usr/lib/python3.11/EXTERNALLY-MANAGED",
)  # fmt: skip
SERVER_FILES = (
    "usr/*/postgresql", "usr/bin/redis*", "usr/sbin", "usr/lib/*/libicu*", "usr/lib/*/libxml2*", "usr/lib/*/libgnutls*",
    "usr/lib/*/libstdc++*", "usr/lib/*/libunistring*", "usr/lib/*/libp11*", "usr/lib/*/libdb-*", "usr/lib/*/security",
)  # fmt: skip
"""The second layer. The app's image does without it, and so is quicker to copy between hosts."""
ETCD_FILES = ("usr/bin/etcd*",)
"""A layer that only etcd's image has."""
ISOLATED = ("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
"""With its own namespaces, an interrupted installation leaves no mounts or processes behind."""


def image_layers():
    """Return the paths of the base, server and etcd layers, rebuilt when this file or the requirements change."""
    CACHE.mkdir(parents=True, exist_ok=True)
    recipe = hashlib.sha256(Path(__file__).read_bytes() + REQUIREMENTS.read_bytes()).hexdigest()[:16]
    layers = [CACHE / f"{name}-{recipe}.tar.gz" for name in ("base", "servers", "etcd")]
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not all(layer.exists() for layer in layers):
            with scratch_directory() as scratch:
                root = scratch / "root"
                _install(root)
                pack(root, ["."], UNUSED + SERVER_FILES + ETCD_FILES, layers[0])
                for patterns, layer in zip((SERVER_FILES, ETCD_FILES), layers[1:], strict=True):
                    paths = [f"./{path.relative_to(root)}" for pattern in patterns for path in root.glob(pattern)]
                    pack(root, paths, UNUSED, layer)
    return layers


def bootstrap(root, packages):
    """Install a minimal Debian with the comma-separated `packages`."""
    mirror = apt_mirror().split()  # empty for debootstrap's default
    run(*ISOLATED, "debootstrap", "--variant=minbase", f"--include={packages}", "bookworm", root, *mirror)


def install_wheels(root, *requirements):
    run(
        *PIP_FOR_IMAGES, "install", "--target", root / SITE_PACKAGES,
        f"--platform=manylinux2014_{platform.machine()}", "--only-binary=:all:", *requirements,
    )  # fmt: skip


def _install(root):
    bootstrap(root, PACKAGES)
    # redis needs async-timeout on Debian's Python, but pip evaluates markers for the one that runs it.
    install_wheels(root, "-r", REQUIREMENTS, "pip", "async-timeout")
    for name in ("pip", "gunicorn"):
        script = root / "usr/local/bin" / name
        script.write_text(f'#!/bin/sh\nexec python3 -m {name} "$@"\n')
        script.chmod(0o755)


def pack(root, paths, without, layer):
    partial = layer.with_suffix(".partial")
    excluded = [f"--exclude=./{pattern}" for pattern in without]
    run("tar", "-C", root, "--numeric-owner", "--no-wildcards-match-slash", *excluded, "-czf", partial, *paths)
    partial.rename(layer)


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True, timeout=1800, check=False, umask=0o022)
    assert done.returncode == 0, f"{command} failed:\n{done.stdout[-2000:]}\n{done.stderr[-2000:]}"
    return done.stdout
