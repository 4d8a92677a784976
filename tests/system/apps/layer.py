"""Build the one layer that turns the test hosts' base image into an app's image."""

import os
import platform
import re
import shutil
from dataclasses import dataclass
from pathlib import Path

from tests.support import build_cache
from tests.support.hosts.image_layers import PIP_FOR_IMAGES, SITE_PACKAGES, image_layers, run
from tests.support.hosts.postgres_image import GOSU

CONDA_PREFIX = "/opt/conda"
PATH = f"PATH=/usr/local/bin:/usr/sbin:/usr/bin:{CONDA_PREFIX}/bin"
MICROMAMBA_CREATE = ("micromamba", "create", "--yes", "--quiet", "--override-channels", "--channel=conda-forge")


@dataclass(frozen=True)
class Image:
    name: str
    """The official repository and its tag."""
    version: str
    settings: dict
    """The `config` of the OCI image specification."""
    layers: list[Path]

    def push(self, registry):
        variables = self.settings.get("Env", [])
        if not any(variable.startswith("PATH=") for variable in variables):
            variables = [PATH, *variables]

        settings = {
            **self.settings,
            "Env": variables,
            "Labels": {"org.opencontainers.image.version": self.version},
        }
        registry.push_layers(self.name, settings, [layer.read_bytes() for layer in self.layers])


def build_layers(install, version):
    """Return the base layer, and one that `install(layer, version)` fills.

    The second is cached until this file, the recipe or one of the files in its `rootfs/` changes.
    """
    base = image_layers()[0]
    recipe = Path(install.__code__.co_filename)
    rootfs = recipe.with_name("rootfs")
    sources = [Path(__file__), recipe, *sorted(path for path in rootfs.rglob("*") if path.is_file())]

    def build(directory):
        scratch = directory / "scratch"
        layer = Layer(scratch, base)
        if rootfs.exists():
            shutil.copytree(rootfs, layer.root, dirs_exist_ok=True)
        install(layer, version)

        # The checkout may have been made with a umask that hides files from the app's user.
        run("chmod", "-R", "a+rX", layer.root)
        run("tar", "-C", layer.root, "--numeric-owner", "-I", "gzip -1", "-cf", directory / "layer.tar.gz", ".")
        shutil.rmtree(scratch)

    inputs = (base.name, version, [path.read_bytes() for path in sources])
    return [base, build_cache.cached(f"app-{recipe.parent.name}", inputs, build) / "layer.tar.gz"]


class Layer:
    """A directory that becomes a layer. All paths are those in the image, and patterns are globs."""

    def __init__(self, scratch, base):
        self.root = scratch / "root"
        self._scratch = scratch
        self._base = base
        self.root.mkdir(parents=True)

    def path(self, path):
        return self.root / path.lstrip("/")

    def add_debian_packages(self, packages, patterns):
        """Add the matching files of these packages. A package may be followed by `=` and a pattern for its version."""
        unpacked = self._scratch / "debian"
        build_cache.run("apt-get", "download", *packages, cwd=self._scratch)
        for archive in self._scratch.glob("*.deb"):
            run("dpkg", "--extract", archive, unpacked)
        _copy(unpacked, patterns, self.root)

    def add_curl(self):
        """Add this machine's curl for a health check. The base image is of the same Debian."""
        program = Path("/usr/bin/curl")
        self._add_program("curl", program.read_bytes())
        self.add_directories("/usr/lib")
        for library in _libraries(program):
            shutil.copy(library, self.path("/usr/lib"))

    def add_conda_package(self, package, patterns):
        """Add the matching files of a conda-forge environment in `CONDA_PREFIX`, with the libraries that they load."""
        prefix = self._scratch / "conda" / package
        run(*MICROMAMBA_CREATE, f"--prefix={prefix}", f"--relocate-prefix={CONDA_PREFIX}", "--always-copy", package)
        target = self.path(CONDA_PREFIX)
        _copy(prefix, patterns, target)

        (target / "lib").mkdir(exist_ok=True)
        for file in [path for path in target.rglob("*") if _is_elf(path)]:
            for library in _libraries(prefix / file.relative_to(target)):
                if library.resolve().is_relative_to(prefix.resolve()):
                    shutil.copy(library, target / "lib")

    def add_python_packages(self, *requirements):
        """Install wheels for the base image's Python, and their commands."""
        platforms = [f"--platform=manylinux{tag}_{platform.machine()}" for tag in ("2014", "_2_28", "_2_34")]
        options = ["--target", self.path(SITE_PACKAGES), "--only-binary=:all:", *platforms]
        run(*PIP_FOR_IMAGES, "install", *options, *requirements)

        commands = self.path(SITE_PACKAGES) / "bin"
        for script in commands.iterdir():
            # The first line names the Python that ran pip.
            body = script.read_bytes().partition(b"\n")[2]
            self._add_program(script.name, b"#!/usr/bin/python3\n" + body)
        shutil.rmtree(commands)

    def add_npm_package(self, package, directory):
        self.add_directories(directory)
        build_cache.run("npm", "install", "--no-audit", "--no-fund", "--prefix=.", package, cwd=self.path(directory))

    def add_user(self, name, uid, home):
        """Add a user and its group, and `gosu`, with which entrypoints become that user."""
        run("tar", "-C", self.root, "-xzf", self._base, "./etc/passwd", "./etc/group")
        with self.path("/etc/passwd").open("a") as users:
            users.write(f"{name}:x:{uid}:{uid}::{home}:/bin/sh\n")
        with self.path("/etc/group").open("a") as groups:
            groups.write(f"{name}:x:{uid}:\n")
        self._add_program("gosu", GOSU)

    def add_directories(self, *paths, uid=0):
        for path in paths:
            self.path(path).mkdir(parents=True, exist_ok=True)
            os.chown(self.path(path), uid, uid)

    def add_link(self, path, target):
        self.path(path).parent.mkdir(parents=True, exist_ok=True)
        self.path(path).symlink_to(target)

    def remove(self, *patterns):
        """Remove files that the stage never uses, because three hosts have to unpack each layer."""
        for pattern in patterns:
            paths = list(self.root.glob(pattern.lstrip("/")))
            assert paths, f"nothing matches {pattern}"
            for path in paths:
                if path.is_dir() and not path.is_symlink():
                    shutil.rmtree(path)
                else:
                    path.unlink()

    def _add_program(self, name, content):
        self.add_directories("/usr/local/bin")
        program = self.path(f"/usr/local/bin/{name}")
        program.write_bytes(content)
        program.chmod(0o755)


def _copy(source, patterns, target):
    target.mkdir(parents=True, exist_ok=True)
    for pattern in patterns:
        paths = [path.relative_to(source) for path in source.glob(pattern.lstrip("/"))]
        assert paths, f"nothing matches {pattern}"
        build_cache.run("cp", "--archive", "--parents", *paths, target, cwd=source)


def _is_elf(path):
    if path.is_symlink() or not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(4) == b"\x7fELF"


def _libraries(program):
    """Return the shared libraries that a program loads. `ldd` fails for a static one, which loads none."""
    listing = run("sh", "-c", 'ldd "$0" || true', program)
    return [Path(path) for path in re.findall(r"=> (/\S+)", listing)]
