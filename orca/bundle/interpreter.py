"""Make the `interpreter` part from conda-forge's packages of CPython and its libraries."""

import hashlib
import io
import json
import os
import re
import tarfile
import zipfile
from collections.abc import Iterator
from compression import zstd
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from orca.bundle.archive import Archive
from orca.bundle.lock import NODE_PLATFORMS, PYTHON, SITE_PACKAGES, Pins, python_of
from orca.errors import NotAvailableError
from orca.host import host_certificates
from orca.host.requests_session import requests_session

_MIRROR_VARIABLE: Final = "CONDA_CHANNEL_ALIAS"
"""Conda reads the address of a mirror from the same variable."""
_CHANNELS: Final = "https://conda.anaconda.org"
_MIRROR_HINT: Final = f"check the connection, or set ${_MIRROR_VARIABLE} to a mirror that has conda-forge"
_SILENCE_S: Final = 180
_NEEDED: Final = re.compile(r"lib/lib[^/]+(\.so\.[\d.]+|\.dylib)|lib/python3\.\d\d/.+")
_UNUSED: Final = re.compile(
    r"lib/lib(python|atomic|itm|quadmath|icu(io|test|tu))[^/]*"
    r"|lib/python3\.\d\d/(idlelib|tkinter|turtledemo|ensurepip|test|pydoc_data|config-[^/]+|site-packages)/.+"
    r"|lib/python3\.\d\d/lib-dynload/(_tkinter|_test|_curses|readline|xx)[^/]+"
    r"|.*/__pycache__/.+"
)
_INSTALLED_PREFIX: Final = b"/opt/orca-releases"
"""Only root can create files below it."""


def add_interpreter(platform: str, pins: Pins, archive: Archive) -> None:
    """Add `bin/python` with its libraries and their licences. Raises NotAvailableError."""
    for file_name, hashes in pins.items():
        with zipfile.ZipFile(io.BytesIO(_download(f"{platform}/{file_name}", hashes))) as package:
            _add_package(platform, file_name.removesuffix(".conda"), package, archive)

    # Like a virtual environment, a release must not import what its user has installed for another Python.
    archive.add("pyvenv.cfg", b"include-system-site-packages = false\n")
    archive.add(f"{SITE_PACKAGES}/sitecustomize.py", Path(host_certificates.__file__).read_bytes())
    if python_of(platform) != PYTHON:  # the other parts are the same for all platforms
        archive.add_link(f"lib/python{python_of(platform)}/site-packages", f"../python{PYTHON}/site-packages")


def _add_package(platform: str, name: str, package: zipfile.ZipFile, archive: Archive) -> None:
    build_prefixes = {}
    for entry, content in _entries(package, f"info-{name}.tar.zst"):
        if entry.name == "info/paths.json":
            for path in json.loads(content)["paths"]:
                if path.get("file_mode") == "binary":
                    build_prefixes[path["_path"]] = path["prefix_placeholder"].encode()
        _add_licence(name, entry, content, archive)

    for entry, content in _entries(package, f"pkg-{name}.tar.zst"):
        _add_licence(name, entry, content, archive)
        is_program = entry.name == f"bin/python{python_of(platform)}"
        if not (is_program or _NEEDED.fullmatch(entry.name)) or _UNUSED.fullmatch(entry.name):
            continue
        if entry.issym():
            archive.add_link(entry.name, entry.linkname)
            continue

        # The files for macOS are signed, so they must stay as they are.
        if entry.name in build_prefixes and platform in NODE_PLATFORMS:
            content = _without_build_prefix(content, build_prefixes[entry.name])
        archive.add("bin/python" if is_program else entry.name, content, is_program=is_program)


def _add_licence(package: str, entry: tarfile.TarInfo, content: bytes, archive: Archive) -> None:
    if entry.name.startswith("info/licenses/") and entry.isfile():
        archive.add(entry.name.replace("info/licenses", f"licenses/{package}", 1), content)


def _without_build_prefix(content: bytes, prefix: bytes) -> bytes:
    """Replace the directory in which a library was built, and keep the length of each C string that names it.

    OpenSSL looks for its configuration and its plugins there. That directory is below /home, so a local user of the
    right name could otherwise make the node load any code as root.
    """

    def replace(found: re.Match[bytes]) -> bytes:
        return found[0].replace(prefix, _INSTALLED_PREFIX).ljust(len(found[0]), b"\0")

    return re.sub(re.escape(prefix) + rb"[^\0]*\0", replace, content)


def _entries(package: zipfile.ZipFile, name: str) -> Iterator[tuple[tarfile.TarInfo, bytes]]:
    """Yield the files and symbolic links of one of the two archives in a conda package."""
    with tarfile.open(fileobj=io.BytesIO(zstd.decompress(package.read(name)))) as tar:
        for entry in tar:
            if entry.issym():
                yield entry, b""
            elif (file := tar.extractfile(entry)) is not None:
                yield entry, file.read()


def _download(name: str, hashes: tuple[str, ...]) -> bytes:
    channels = os.environ.get(_MIRROR_VARIABLE) or _CHANNELS
    url = f"{channels.rstrip('/')}/conda-forge/{name}"
    try:
        if url.startswith("file:"):
            content = Path(unquote(urlsplit(url).path)).read_bytes()
        else:
            with requests_session() as session:
                response = session.get(url, timeout=_SILENCE_S)
            response.raise_for_status()
            content = response.content
    except OSError as error:
        # The address of a private mirror may include a password.
        reason = re.sub(r"://[^/\s]*@", "://", str(error))
        raise NotAvailableError(f"cannot download {name} from conda-forge: {reason}", hint=_MIRROR_HINT) from error

    if hashlib.sha256(content).hexdigest() not in hashes:
        raise NotAvailableError(f"the download of {name} from conda-forge has a wrong checksum", hint=_MIRROR_HINT)
    return content
