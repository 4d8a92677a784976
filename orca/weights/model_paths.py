"""Locate model files and choose a node's default model."""

import contextlib
import math
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from orca.weights.memory import needed_bytes

ENDING: Final = ".gguf"
INSTALL: Final = "run `orca model get` in a terminal, or with --yes"
"""Hint for installing the language model's dependencies."""
_SYSTEM_DIR: Final = Path("/var/cache/orca/models")


def models_dir(environ: Mapping[str, str]) -> Path:
    """Return $ORCA_MODELS_DIR, else `/var/cache/orca/models` for root, else `~/.cache/orca/models`."""
    if named := environ.get("ORCA_MODELS_DIR"):
        return Path(named).absolute()
    if os.geteuid() == 0:
        return _SYSTEM_DIR
    return Path(environ.get("HOME") or Path.home()) / ".cache" / "orca" / "models"


def list_models(folder: Path) -> tuple[Path, ...]:
    """List the models in `folder`, most recently downloaded first."""
    found = []
    try:
        for file in folder.iterdir():
            if file.suffix == ENDING and file.is_file():
                found.append((-file.stat().st_mtime_ns, file.name, file))
    except OSError:
        return ()  # missing, or owned by another user
    return tuple(file for _, _, file in sorted(found))


def find_model(environ: Mapping[str, str], memory_bytes_max: float = math.inf) -> Path | None:
    """Return this user's latest model that fits the limit, or else root's unless $ORCA_MODELS_DIR is set.

    A model that `orca model get` has rejected has the modification time 0, and is returned only if no other fits.
    """
    folders = (models_dir(environ), *(() if environ.get("ORCA_MODELS_DIR") else (_SYSTEM_DIR,)))
    rejected = None
    for file in (file for folder in folders for file in list_models(folder)):
        with contextlib.suppress(OSError):  # removed since it was listed
            status = file.stat()
            if needed_bytes(status.st_size) <= memory_bytes_max:
                if status.st_mtime_ns:
                    return file
                rejected = rejected or file
    return rejected
