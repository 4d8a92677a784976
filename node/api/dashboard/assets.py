"""Find the dashboard's files and serve them with their security headers."""

import hashlib
import importlib.util
import json
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from node.api.dashboard.manual import manual_policy, read_manual_file
from orca.errors import NotAvailableError, NotFoundError
from orca.http import Response
from orca.model.alerts.troubleshooting import troubleshooting_link
from orca.model.alerts.views import AlertRule


class Library(NamedTuple):
    """A file at `path` in `package`, which `distribution` installs. The package is never imported."""

    distribution: str
    package: str
    path: str


LIBRARIES: Final = {
    "vue.js": Library("trame-client", "trame_client", "module/vue3-www/vue.global.js"),
    "xterm.js": Library("trame-xterm", "trame_xterm", "module/serve/trame-xterm.umd.js"),
    "xterm.css": Library("trame-xterm", "trame_xterm", "module/serve/style.css"),
}
"""The files under `/ui/lib/`."""
STATIC: Final = Path(__file__).parent / "static"

_MEDIA_TYPES: Final = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".json": "application/json",
    ".ico": "image/x-icon",
    ".png": "image/png",
    ".svg": "image/svg+xml",
    ".woff2": "font/woff2",
}
_BASE_POLICY: Final = (
    "default-src 'none'; script-src 'self'; base-uri 'none'; form-action 'none'; require-trusted-types-for 'script'"
)
_POLICY: Final = (
    f"{_BASE_POLICY}; style-src 'self'; img-src 'self'; connect-src 'self'; frame-src 'self'; frame-ancestors 'none'"
)
_TERMINAL_POLICY: Final = f"{_BASE_POLICY}; style-src 'self' 'unsafe-inline'; frame-ancestors 'self'"
"""xterm.js generates style sheets, so it runs in a frame that allows them and that cannot open connections."""


def file_response(folder: str, name: str, cached_etag: str | None) -> Response:
    """Return the file, or 304 if it has `cached_etag`. Raises NotFoundError or NotAvailableError."""
    if folder == "manual":
        content = read_manual_file(name)
        policy = manual_policy(content)
    else:
        content = _content(folder, name)
        policy = _TERMINAL_POLICY if folder == "terminal" else _POLICY
    etag = f'"{hashlib.sha256(content).hexdigest()[:32]}"'
    headers = (
        ("content-type", _MEDIA_TYPES[Path(name).suffix]),
        ("content-security-policy", policy),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
        ("cross-origin-resource-policy", "same-origin"),
        ("cache-control", "no-cache"),
        ("etag", etag),
    )
    return Response(status=304, headers=headers) if etag == cached_etag else Response(headers=headers, body=content)


def _content(folder: str, name: str) -> bytes:
    if (folder, name) == ("lib", "manual.js"):
        links = {rule.value: troubleshooting_link(rule) for rule in AlertRule}
        return f"export const MANUAL_SECTIONS = {json.dumps(links)};\n".encode()
    path = _library_path(LIBRARIES[name]) if folder == "lib" and name in LIBRARIES else _own_files().get((folder, name))
    if path is None:
        raise NotFoundError(f"the dashboard has no file {f'{folder}/{name}'[:200]!r}")
    return path.read_bytes()


@cache
def _own_files() -> dict[tuple[str, str], Path]:
    """Return the files by folder and name. A request is looked up here and never becomes part of a path."""
    return {(path.parent.name, path.name): path for path in STATIC.glob("*/*") if path.suffix in _MEDIA_TYPES}


@cache
def _library_path(library: Library) -> Path:
    try:
        spec = importlib.util.find_spec(library.package)
    except ModuleNotFoundError:  # a parent package is missing
        spec = None
    path = None if spec is None or spec.origin is None else Path(spec.origin).parent / library.path
    if path is None or not path.is_file():
        raise NotAvailableError(
            f"the dashboard needs {library.path} from the Python package {library.distribution}",
            hint="reinstall Orca with its dependencies on this node",
        )
    return path
