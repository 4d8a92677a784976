"""Unpack a current Docker engine from a newer Debian suite into the test cache, without installing anything."""

import fcntl
import functools
import hashlib
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.support.debian import apt_mirror
from tests.support.paths import CACHE

SUITE = "forky"
PACKAGES = ("docker.io", "docker-cli", "docker-buildx", "containerd", "runc", "tini", "ufw", "sudo-rs")
LIBRARIES = ("libc6", "libseccomp2", "libsystemd0", "libcap2", "libgcc-s1")
PROGRAMS = ("usr/*bin/docker*", "usr/*bin/containerd*", "usr/*bin/runc", "usr/libexec/docker/**/docker-*")
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


@functools.cache
def current_docker_directory():
    """Return a directory with the engine's programs in `bin`, and the packages' files in `root`."""
    directory = CACHE / f"docker-{hashlib.sha256(Path(__file__).read_bytes()).hexdigest()[:16]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "docker.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / "version").exists():
            shutil.rmtree(directory, ignore_errors=True)
            (directory / "bin").mkdir(parents=True)
            _unpack(directory / "root")
            _link_programs(directory)
            (directory / "version").write_text(_run(directory / "bin/dockerd", "--version"))
    return directory


def _unpack(root):
    mirror = apt_mirror()
    assert mirror, "apt has no Debian mirror; run `apt-get update`"
    with tempfile.TemporaryDirectory(prefix="orca-apt-") as made:
        work = Path(made)
        (work / "lists/partial").mkdir(parents=True)
        (work / "empty").mkdir()
        (work / "sources.list").write_text(f"deb [signed-by={KEYRING}] {mirror} {SUITE} main\n")
        settings = {
            "Dir::Etc::SourceList": work / "sources.list",
            "Dir::Etc::SourceParts": work / "empty",
            "Dir::State::Lists": work / "lists",
            "Dir::State::Status": "/dev/null",
            "Dir::Cache": work,
            "APT::Sandbox::User": "root",
        }
        apt = ("apt-get", "-qq", *(f"-o{name}={value}" for name, value in settings.items()))
        _run(*apt, "update")
        _run(*apt, "download", *PACKAGES, *LIBRARIES, cwd=work)
        for package in work.glob("*.deb"):
            _run("dpkg-deb", "--extract", package, root)
    (root / "lib").symlink_to("usr/lib")
    shutil.copy(root / "usr/share/ufw/ufw.conf", root / "etc/ufw")


def _link_programs(directory):
    """Bind the programs to their own suite's C library. The directory cannot be moved afterwards."""
    root = directory / "root"
    libraries = next(root.glob("usr/lib/*/libc.so.6")).parent
    loader = next(libraries.glob("ld-linux*"))
    found = {path.name: path.resolve() for pattern in PROGRAMS for path in root.glob(pattern)}
    found["docker-init"] = root / "usr/bin/tini-static"
    found["sudo-rs"] = root / "usr/lib/cargo/bin/sudo"
    for program in {path for path in found.values() if path.is_relative_to(root) and path.is_file()}:
        if subprocess.run(["patchelf", "--print-interpreter", program], capture_output=True, check=False).stdout:
            # Two calls: patchelf damages some Go programs when it changes both at once.
            _run("patchelf", "--set-interpreter", loader, program)
            _run("patchelf", "--force-rpath", "--set-rpath", libraries, program)
    for name, program in found.items():
        if program.is_relative_to(root):
            (directory / "bin" / name).symlink_to(program)


def _run(*command, cwd=None):
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=900, check=False)
    assert done.returncode == 0, f"{command} failed:\n{done.stdout[-2000:]}\n{done.stderr[-2000:]}"
    return done.stdout
