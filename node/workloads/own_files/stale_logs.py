"""Keep the log of a SQLite database from reaching an earlier version of that database, which it would corrupt.

If the database is mounted as a single file, its log is among the container's own files, and a restore leaves those.
"""

import os
from contextlib import suppress
from pathlib import Path

from consensus.state.cluster import ClusterState
from node.runtime.sqlite_log import LOG_SUFFIXES
from orca.host import safe_paths
from orca.model.replicas.allocation import Allocation
from orca.model.restores.views import RestorePhase
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import written_volumes


def restored_targets(state: ClusterState, spec: ServiceSpec, predecessor: Allocation) -> list[str]:
    """Return where `spec` mounts the data that a restore has replaced since `predecessor` was placed."""
    restore = state.restores.get(spec.project)
    if restore is None or restore.phase is not RestorePhase.DONE or restore.began_at_ms < predecessor.created_at_ms:
        return []
    replaced = {source.volume for source in restore.sources}
    return [volume.mount.target for volume in written_volumes(spec, predecessor.slot) if volume.id in replaced]


def retire_logs(layer: Path, target: str) -> None:
    """Rename the logs beside `target` in a container's layer, if it has any. Blocks, and raises OSError."""
    path = layer.resolve() / target.lstrip("/")
    absent = (FileNotFoundError, NotADirectoryError, safe_paths.UntrustedLinkError)
    for name in (path.name + suffix for suffix in LOG_SUFFIXES):
        with suppress(*absent), safe_paths.Directory(path.parent) as parent:
            os.rename(name, f"{name}.before-restore", src_dir_fd=parent.descriptor, dst_dir_fd=parent.descriptor)
