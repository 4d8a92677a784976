"""Build and cache the Debian disk that QEMU guests boot from.

One disk has a kernel, systemd, Docker and Orca's pinned dependencies, but not Orca: `tests.support.guests` copies
the working tree in at each run. The bare disk is a fresh server for `orca init`, with a local package mirror.
"""

import fcntl
import hashlib
import os
import shutil
import ssl
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests.support.paths import CACHE
from tests.support.wheels import REQUIREMENTS

SUITE = "forky"
PACKAGES = (
    "apparmor",
    "btrfs-progs",
    "busybox-static",
    "ca-certificates",
    "curl",
    "dbus",
    "docker-cli",
    "docker.io",
    "iproute2",
    "iptables",
    "kmod",
    "linux-image-cloud-amd64",
    "nftables",
    "openssh-server",
    "procps",
    "python3-venv",
    "rsync",
    "systemd-sysv",
    "udev",
    "wireguard-tools",
)
BARE_SUITE = "trixie"
BARE_PACKAGES = (
    "busybox-static",
    "dbus",
    "iproute2",
    "kmod",
    "linux-image-cloud-amd64",
    "openssh-server",
    "systemd-sysv",
    "udev",
)
MIRRORED = (
    "apparmor",
    "btrfs-progs",
    "ca-certificates",
    "docker-buildx",
    "docker-cli",
    "docker.io",
    "git",
    "iptables",
    "restic",
    "rsync",
    "wireguard-tools",
)
MIRROR = "/srv/mirror"
HOST_PROGRAMS = {
    "dpkg-scanpackages": "dpkg-dev",
    "ip": "iproute2",
    "mke2fs": "e2fsprogs",
    "mmdebstrap": "mmdebstrap",
    "nsenter": "util-linux",
    "qemu-system-x86_64": "qemu-system-x86",
    "setpriv": "util-linux",
    "ssh": "openssh-client",
    "ssh-keygen": "openssh-client",
    "unshare": "util-linux",
}
"""The programs that build and run guests, and the Debian package of each."""
CHECKOUT = "/opt/orca"
"""The directory in a guest that holds `.venv` and receives the working tree's packages."""
SUBNET = "10.77.0"
"""Guest gN has the address SUBNET.1N. The test's network namespace has SUBNET.1."""

# systemd-networkd and udev's coldplug take minutes under emulation, so a unit of our own configures the network.
LAN_SCRIPT = f"""#!/bin/sh -e
modprobe virtio_net
ip link set eth0 up
ip address add "{SUBNET}.1$(tr -d g </proc/sys/kernel/hostname)/24" dev eth0
ip route add default via {SUBNET}.1
"""
LAN_UNIT = """[Unit]
Before=network.target network-online.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/local/sbin/lan
[Install]
WantedBy=multi-user.target
"""
ORCA_SCRIPT = f"""#!{CHECKOUT}/.venv/bin/python
import sys
from orca.cli.main import main
sys.exit(main())
"""
FILES = {
    "/etc/hosts": ("127.0.0.1 localhost g1 g2\n", 0o644),
    "/etc/machine-id": ("", 0o444),
    "/etc/resolv.conf": ("nameserver 127.0.0.1\n", 0o644),
    "/etc/systemd/system/lan.service": (LAN_UNIT, 0o644),
    "/usr/local/sbin/lan": (LAN_SCRIPT, 0o755),
}
LINK_ORCA = f"""
chmod +x {CHECKOUT}/.venv/bin/orca
echo {CHECKOUT} >"$(echo {CHECKOUT}/.venv/lib/python3*/site-packages)/orca.pth"
ln -s {CHECKOUT}/.venv/bin/orca /usr/local/bin/orca
"""
SETUP = """
rm -f /etc/hostname
systemctl -q enable lan
systemctl -q mask apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer fstrim.timer
"""
BUILD_VERSION = 1
"""Increase this when a change to the functions below must invalidate cached disks."""


@dataclass(frozen=True)
class Image:
    """A built image: the disk, its kernel, its root directory, and the SSH key that root accepts."""

    directory: Path

    @property
    def disk(self):
        return self.directory / "disk.raw"

    @property
    def kernel(self):
        return self.directory / "kernel"

    @property
    def key(self):
        return self.directory / "key"

    @property
    def root(self):
        """The disk's files, kept so that the guests' Python can compile the working tree at native speed."""
        return self.directory / "root"


def run(*command, **options):
    """Run a command on this host and return its output. Fail with that output if the command fails."""
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, **options)
    assert done.returncode == 0, f"{command[0]} exited with code {done.returncode}:\n{done.stdout[-4000:]}"
    return done.stdout


def check_prerequisites():
    """Fail unless this host can build and run guests."""
    missing = sorted({package for program, package in HOST_PROGRAMS.items() if not shutil.which(program)})
    assert not missing, f"the guest tests need these Debian packages: apt-get install {' '.join(missing)}"
    assert os.geteuid() == 0, "the guest tests must run as root"
    assert os.uname().machine == "x86_64", "the guest tests need an x86-64 host"


def cached_image(*, is_bare=False):
    """Return the image for the current recipe, building it if the cache does not have it."""
    check_prerequisites()
    system = (BARE_SUITE, BARE_PACKAGES) if is_bare else (SUITE, PACKAGES)
    recipe = repr((BUILD_VERSION, system, MIRRORED, FILES, ORCA_SCRIPT, LINK_ORCA, SETUP, REQUIREMENTS.read_text()))
    image = Image(CACHE / f"guest-{hashlib.sha256(recipe.encode()).hexdigest()[:16]}")
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "guest.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not image.directory.exists():
            partial = Image(CACHE / "guest-partial")
            run("rm", "-rf", "--one-file-system", partial.directory)
            partial.directory.mkdir(mode=0o700)
            _bootstrap(partial.root, *system)
            (_add_mirror if is_bare else _install_dependencies)(partial.root)
            _configure(partial)
            shutil.copy(next(partial.root.glob("boot/vmlinuz-*")), partial.kernel)
            run("mke2fs", "-q", "-F", "-t", "ext4", "-d", partial.root, partial.disk, "12G")
            partial.directory.rename(image.directory)
    return image


def _bootstrap(root, suite, packages):
    mirrors = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()
    assert mirrors, "apt has no Debian mirror: configure one and run `apt-get update`"
    # The namespaces take mmdebstrap's mounts and processes with them if the build is interrupted.
    run(
        *("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"),
        *("mmdebstrap", "--variant=apt", f"--include={','.join(packages)}"),
        '--aptopt=Acquire::Check-Valid-Until "false"',
        "--dpkgopt=force-unsafe-io",
        "--dpkgopt=path-exclude=/usr/share/doc/*",
        "--dpkgopt=path-exclude=/usr/share/locale/*",
        *(suite, root, mirrors[0]),
    )


def _install_dependencies(root):
    """Install the pinned dependencies in a chroot: at native speed, with this host's package index and CAs."""
    settings = {"PATH": "/usr/sbin:/usr/bin", "PIP_NO_CACHE_DIR": "1"}
    settings |= {name: os.environ[name] for name in ("PIP_INDEX_URL", "PIP_DEFAULT_TIMEOUT") if name in os.environ}
    if authorities := os.environ.get("PIP_CERT") or ssl.get_default_verify_paths().cafile:
        shutil.copy(authorities, root / "tmp/ca.crt")
        settings["PIP_CERT"] = "/tmp/ca.crt"
    shutil.copy(REQUIREMENTS, root / "tmp/requirements.txt")
    venv = f"{CHECKOUT}/.venv"
    run("chroot", root, "python3", "-m", "venv", venv, env=settings)
    run("chroot", root, f"{venv}/bin/pip", "install", "--no-deps", "-r", "/tmp/requirements.txt", env=settings)
    run("chroot", root, "rm", "-f", "/tmp/ca.crt", "/tmp/requirements.txt")
    (root / f"{venv}/bin/orca".lstrip("/")).write_text(ORCA_SCRIPT)
    run("chroot", root, "sh", "-ec", LINK_ORCA)


def _add_mirror(root):
    """Download packages to the disk, and make them the only source of apt."""
    mirror = root / MIRROR.lstrip("/")
    mirror.mkdir(parents=True)
    download = f"apt-get install -y --download-only --no-install-recommends {' '.join(MIRRORED)}"
    collect = f"mv /var/cache/apt/archives/*.deb {MIRROR}; rm -rf /var/lib/apt/lists/* /etc/apt/sources.list.d/*"
    run("chroot", root, "sh", "-ec", f"apt-get update; {download}; {collect}")
    run("sh", "-ec", "dpkg-scanpackages . >Packages", cwd=mirror)
    (root / "etc/apt/sources.list").write_text(f"deb [trusted=yes] file:{MIRROR} ./\n")


def _configure(image):
    for name, (text, mode) in FILES.items():
        path = image.root / name.lstrip("/")
        path.unlink(missing_ok=True)  # An absolute symbolic link would lead to this host's file.
        path.write_text(text)
        path.chmod(mode)
    run("chroot", image.root, "sh", "-ec", SETUP)
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "orca-tests", "-f", image.key)
    run("install", "-D", "-m", "600", f"{image.key}.pub", image.root / "root/.ssh/authorized_keys")
