"""Take the fingerprint of a Docker volume."""

import hashlib
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any

import msgspec

from node.runtime.bind_source_inspection import PathKind, inspect_path
from node.runtime.docker.ownership import LABEL_CLUSTER
from node.runtime.volume_identity import UNLABELLED, Fingerprint


async def fingerprint_of(engine: str, volume: Mapping[str, Any], is_empty: Callable[[], Awaitable[bool]]) -> str:
    """Return the fingerprint of an inspected volume, or empty if its directory is gone.

    `is_empty` asks the engine, which is slow. `CreatedAt` is of no use: some engines report the last change.
    """
    labels, options = volume.get("Labels") or {}, volume.get("Options") or {}
    is_local = volume.get("Driver", "local") == "local"
    digest = hashlib.sha256(msgspec.json.encode((labels, options, is_local), order="sorted")).hexdigest()[:16]
    found = Fingerprint(place=f"docker:{engine}", labels=digest if labels or options or not is_local else UNLABELLED)
    is_bound = "bind" in options.get("o", "").split(",")
    if not is_local or (options and not is_bound):
        return str(found)  # its directory shows the files only while a container runs
    directory = options.get("device", "") if is_bound else volume.get("Mountpoint", "")
    info = await inspect_path(directory)
    if directory and info.kind is PathKind.DIRECTORY:
        return str(msgspec.structs.replace(Fingerprint.parse(info.fingerprint), place=found.place, labels=found.labels))
    if not info.exists and not is_bound and (await inspect_path(str(Path(directory).parent))).exists:
        return ""
    # Only Orca puts its labels on a new volume, but Compose repeats its own.
    return str(msgspec.structs.replace(found, is_empty=LABEL_CLUSTER not in labels and await is_empty()))
