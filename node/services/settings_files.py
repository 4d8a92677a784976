"""Decide whether a settings file that an application may save is mounted from the host or shipped. Never blocks.

Compose mounts it writable. That is possible only where the file is, and it ties the service to that node. Only
a CLI of 0.7.0 leaves this choice to the node.
"""

from collections.abc import Collection
from pathlib import PurePosixPath

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import display_name
from orca.model.spec.service import MountSpec, ServiceSpec


def choose_mounts(
    state: ClusterState, request: DeployRequest, local_files: Collection[str], *, is_confined: bool
) -> tuple[DeployRequest, tuple[str, ...]]:
    """Return `request` with the `host_binds` that apply, and warnings. `local_files` exist on this node.

    A caller that is limited to projects gets no host path.
    """
    offered = [(spec, bind) for spec in request.specs for bind in request.host_binds.get(spec.id, ())]
    writers = [(spec, bind) for spec, bind in offered if not bind.read_only]
    saved = {bind.source for spec, bind in writers if not is_confined and _is_writable(state, spec, bind, local_files)}
    showing = saved | {str(parent) for path in saved for parent in PurePosixPath(path).parents}
    chosen = {(spec.id, bind.target): bind for spec, bind in offered if bind.source in showing}
    specs = tuple(
        replace(spec, mounts=tuple(chosen.get((spec.id, one.target), one) for one in spec.mounts))
        for spec in request.specs
    )
    warnings = tuple(
        f"{display_name(spec.id)}: {bind.source} "
        + (
            "is writable, which ties the service to its node; add `:rw` to confirm, or `:ro` to ship it to any node"
            if bind.source in saved
            else "is shipped read-only; add `:ro` to confirm, or `:rw` if it is written to"
        )
        for spec, bind in writers
    )
    return replace(request, specs=specs, host_binds={}), warnings


def _is_writable(state: ClusterState, spec: ServiceSpec, bind: MountSpec, local_files: Collection[str]) -> bool:
    """A deployed mount keeps its handling, so that no deploy hides saved settings or pins a running service."""
    record = state.services.get(spec.id)
    for mount in () if record is None else record.spec.mounts:
        if mount.target == bind.target and (mount.content is not None or mount.source == bind.source):
            return mount.content is None
    return bind.source in local_files and spec.replicas <= 1 and not spec.is_global and spec.scale is None
