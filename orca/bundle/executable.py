"""Write the executable: the launcher's script, followed by the parts of every platform."""

import shutil
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from orca.bundle.lock import NODE_PLATFORMS
from orca.bundle.own_code import Release
from orca.bundle.parts import Part, engine_part, obtain, required_parts

_SCRIPT_BYTES: Final = 8192
"""The script is padded to this size, because it names the position of each part."""


def write_executable(path: Path, release: Release, platforms: Sequence[str], announce: Callable[[str], None]) -> None:
    """Write the executable for `platforms`. Raises OrcaError or OSError."""
    parts: dict[str, Part] = {}
    wanted_by: dict[str, str] = {}
    for platform in platforms:
        engines = [engine_part(platform)] if platform in NODE_PLATFORMS else []
        for part in (*required_parts(release, platform), *engines):
            wanted_by[part.name] = "all" if part.name in parts else platform
            parts[part.name] = part
    files = {name: obtain(part, announce) for name, part in parts.items()}

    rows = []
    start = _SCRIPT_BYTES + 1  # `tail` counts from 1
    for name, file in files.items():
        size = file.stat().st_size
        rows.append(f"{wanted_by[name]} {file.name} {start} {size}")
        start += size

    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_name(f".{path.name}.draft")
    try:
        with draft.open("wb") as output:
            output.write(_script(release.name, rows))
            for file in files.values():
                with file.open("rb") as content:
                    shutil.copyfileobj(content, output)
        draft.chmod(0o755)
        draft.replace(path)
    finally:
        draft.unlink(missing_ok=True)


def unpack_functions() -> str:
    """Return the shell functions that find a host's platform and unpack a release."""
    return Path(__file__).with_name("unpack.sh").read_text("utf-8")


def _script(name: str, rows: Sequence[str]) -> bytes:
    text = Path(__file__).with_name("launcher.sh").read_text("utf-8")
    text = text.replace("@NAME@", name).replace("@ROWS@", "\n".join(rows))
    script = text.replace("# @FUNCTIONS@", unpack_functions()).encode()
    assert len(script) < _SCRIPT_BYTES, "the launcher has outgrown its space"
    return script.ljust(_SCRIPT_BYTES, b"\n")
