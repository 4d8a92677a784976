"""Pack the files of the running Orca, which are the same on every platform, for installation on a host."""

import base64
import hashlib
import io
import zipfile
from contextlib import suppress
from importlib import metadata
from pathlib import Path
from typing import Final, NamedTuple

from orca.build_commit import commit
from orca.cli.servers.remote.releases import DIST_INFO, PACKAGES, REQUIREMENTS
from orca.errors import InvalidRequestError
from orca.version import VERSION

_ROOT: Final = Path(__file__).parents[3]
_SUFFIXES: Final = frozenset(
    {".py", ".sh", ".css", ".html", ".js", ".json", ".md", ".svg", ".toml", ".wasm", ".wat", ".yaml", ".yml", ".conf"}
)
_NAMES: Final = frozenset({"Dockerfile", "requirements.txt", "manual.zip"})
"""With `_SUFFIXES`, what a wheel contains. A checkout may have other files, such as an example's `.env`."""


class Release(NamedTuple):
    """A build of Orca. `name` is its version and a hash of its files, and `archive` a ZIP file in base64."""

    name: str
    archive: str


def pack_release(root: Path = _ROOT) -> Release:
    """Pack the packages below `root`: a checkout or `site-packages`. Raises InvalidRequestError."""
    paths = {path.relative_to(root) for package in PACKAGES for path in (root / package).rglob("*")}
    try:
        files = {one.as_posix(): (root / one).read_bytes() for one in {*filter(_is_shipped, paths), Path(REQUIREMENTS)}}
    except OSError as error:
        raise InvalidRequestError(
            f"cannot read {error.filename}: {error.strerror}", hint="install Orca on this machine again"
        ) from error
    files["orca/COMMIT"] = f"{commit()}\n".encode()
    digest, buffer = hashlib.sha256(), io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in sorted(files.items()):
            digest.update(b"%s\0%d\0%s" % (name.encode(), len(content), content))
            archive.writestr(name, content)
        archive.writestr(f"{DIST_INFO.replace('*', VERSION)}/METADATA", _metadata())
    return Release(f"{VERSION}-{digest.hexdigest()[:12]}", base64.b64encode(buffer.getvalue()).decode())


def _is_shipped(path: Path) -> bool:
    return (path.suffix in _SUFFIXES or path.name in _NAMES) and not any(part.startswith(".") for part in path.parts)


def _metadata() -> str:
    """Describe Orca to the host's pip, which then never looks for a project of that name, and knows the extras."""
    lines = ["Metadata-Version: 2.1", "Name: orca", f"Version: {VERSION}"]
    with suppress(metadata.PackageNotFoundError):
        own = metadata.metadata("orca")
        lines += [f"{key}: {value}" for key in ("Provides-Extra", "Requires-Dist") for value in own.get_all(key, ())]
    return "".join(f"{line}\n" for line in lines)
