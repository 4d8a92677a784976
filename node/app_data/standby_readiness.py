"""Fetch what this node would need after a takeover, and report what it lacks. No other node can know that."""

import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trio

from consensus.scheduler.placement.feasible import check_static_fit
from consensus.scheduler.placement.node_snapshot import snapshot_node
from consensus.state.cluster import ClusterState
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.cluster.fact_publisher import LocalNode
from node.core.clock.polling import sleep_until_poll
from node.runtime.bind_sources import BindSources
from orca.errors import ConflictError, OrcaError
from orca.model.ids import ProjectName, ServiceId, SpecRevision
from orca.model.images.pins import pin_of
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import volumes_of

CHECK_S: Final = 2.0
GRACE_S: Final = 300.0
"""Every deploy leaves the standbys without its images for a while. A download is reported only after this time."""
RETRY_S: Final = 20.0
RECHECK_S: Final = 300.0
"""An image can be pruned, and a path deleted."""
_REASON_LENGTH_MAX: Final = 300


@dataclass(kw_only=True)
class _Need:
    """A revision that this node may have to run. Its `problem` is reported from `report_at` on."""

    spec: ServiceSpec
    report_at: float
    problem: str = "it is still fetching the image and files"
    is_fetched: bool = False
    check_at: float = 0.0


class StandbyReadiness:
    """Keeps `unready` in the facts of `node`. `fetch` gets a spec's image and files, or raises OrcaError."""

    def __init__(
        self,
        node: LocalNode,
        state: Callable[[], ClusterState],
        fetch: Callable[[ServiceSpec], Awaitable[None]],
        data_path: Path,
    ) -> None:
        self._node = node
        self._state = state
        self._fetch = fetch
        self._data_path = data_path
        self._binds = BindSources(data_path)
        self._needs: dict[tuple[ServiceId, SpecRevision], _Need] = {}

    async def run(self) -> None:
        """Run until cancelled. Reporting does not wait for the checks, so that a download that hangs is reported."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_checking)
            while True:
                self._update_needs()
                self._report()
                await sleep_until_poll(CHECK_S)

    def _update_needs(self) -> None:
        state = self._state()
        site = snapshot_node(self._node.facts, state.nodes.get(self._node.facts.id))
        projects = {group.project for group in state.failover.values() if site.id in group.standbys}
        known = self._needs
        self._needs = {}
        if not projects:
            return

        for service in state.services.values():
            if service.spec.project not in projects or is_run(service.spec):
                continue
            for revision in (service.current, service.base):
                if revision is not None and check_static_fit(revision.spec, site) is None:
                    key = (service.id, revision.revision)
                    need = known.get(key) or _Need(spec=revision.spec, report_at=trio.current_time() + GRACE_S)
                    need.spec = revision.spec  # its image may have been pinned since
                    self._needs[key] = need

    def _report(self) -> None:
        unready: dict[ProjectName, str] = {}
        for need in self._needs.values():
            if need.problem and need.report_at <= trio.current_time():
                unready.setdefault(need.spec.project, f"{need.spec.name}: {need.problem}"[:_REASON_LENGTH_MAX])
        if unready != self._node.facts.unready:
            self._node.update(unready=unready)

    async def _keep_checking(self) -> None:
        while True:
            for need in list(self._needs.values()):
                if need.check_at <= trio.current_time():
                    need.problem = await self._prepare(need)
                    need.check_at = trio.current_time() + (RETRY_S if need.problem else RECHECK_S)
            await sleep_until_poll(CHECK_S)

    async def _prepare(self, need: _Need) -> str:
        """Return why the revision could not start here; empty if it could."""
        try:
            # Fetching an image that has no pin could ask its registry every time.
            if not need.is_fetched or pin_of(need.spec).digest:
                await self._fetch(need.spec)
            if not need.is_fetched:
                need.problem = ""  # or the download would be reported for as long as the binds are being checked
            need.is_fetched = True
            need.report_at = 0.0
            await self._check_binds(need.spec)
        except OrcaError as error:
            # The second attempt may succeed, as when the owner had yet to get the image itself.
            need.report_at = min(need.report_at, trio.current_time() + RETRY_S * 1.5)
            return error.message
        return ""

    async def _check_binds(self, spec: ServiceSpec) -> None:
        group = self._state().failover.get(spec.project)
        for volume in volumes_of(spec):
            is_pooled = group is not None and volume.id in group.claimed_ids
            # The scheduler knows which nodes have the data outside the pool.
            is_located = volume.mount.is_data and not volume.mount.shared and not is_pooled
            if not volume.path or is_located:
                continue

            path = await self._binds.resolve(volume.path)
            if is_pooled and self._data_path.is_relative_to(path):
                raise ConflictError(f"bind source {path} contains the node's data directory")
            must_exist = not is_pooled and (volume.mount.shared or volume.mount.must_exist)
            await on_disk(_check_path, path, must_exist=must_exist)


def _check_path(path: Path, *, must_exist: bool) -> None:
    """Raise ConflictError unless `path` exists, or would be created. Blocks."""
    if path.exists():
        return
    if must_exist:
        raise ConflictError(f"bind source {path} does not exist")
    parent = next(parent for parent in path.parents if parent.exists())
    if not parent.is_dir() or not os.access(parent, os.W_OK):
        raise ConflictError(f"bind source {path} cannot be created, because {parent} is not a writable directory")
