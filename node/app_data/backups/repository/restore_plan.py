"""What a restored cluster has to fetch from the repository, and to which nodes. Never blocks."""

import math
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from consensus.scheduler.placement.feasible import check_static_fit
from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from consensus.state.cluster import ClusterState
from consensus.state.queries.backups import item_name
from consensus.state.records.backup_repository import RestoreItem, RestoreProgress
from node.app_data.backups.coverage import built_images, holders, mounts_by_volume
from node.app_data.backups.repository.catalog import IMAGE, Catalog, Manifest
from node.app_data.backups.repository.wal_archive import WalArchive
from orca.errors import NotAvailableError
from orca.model.ids import NodeId
from orca.model.volumes.storage import local_volumes

ENGINE_WAIT_MS: Final = 120_000


def restore_items(state: ClusterState, backup: Manifest, catalog: Catalog, at: str = "") -> Iterator[RestoreItem]:
    """Yield the images and volumes that `state`, still with its old nodes, needs.

    One that the backup lacks has no `snapshot`. It stays pending, so that the restore does not pass for complete. A
    Postgres goes on to the end of its WAL, or to `at` if that is a time. It does not if `at` is the backup's ID.
    """
    archive, until_ms = WalArchive(catalog), catalog.time_ms(at) if at else math.inf
    lineage = archive.with_successors(backup.writer)
    images = {one.name: catalog.snapshots[one.id] for one in backup.parts if one.kind == IMAGE}
    for digest, specs in built_images(state).items():
        holds = tuple(dict.fromkeys(one.id for one in specs)) if digest in images else ()
        yield RestoreItem(name=digest, snapshot=images.get(digest, ""), holds=holds)
    mounts = mounts_by_volume(state)
    for record in sorted(state.volumes.values(), key=lambda one: (one.path, one.id)):  # outer directories first
        users = mounts.get(record.id, [])
        writers = [one.service.id for one in users if one.volume.mount.is_data and not one.volume.mount.read_only]
        holds = tuple(dict.fromkeys(one.service.id for one in users if not record.homes or one.service.spec.is_global))
        for node in sorted({one.node for one in record.homes}) or (holders(state, record) if writers else ()):
            if part := backup.volume(record.id, item_name(state, record, node)):
                snapshot = catalog.snapshots[part.id]
                item = RestoreItem(name=record.id, snapshot=snapshot, storage=part.storage, source=node, holds=holds)
                point = archive.find(lineage, record.id, part.copy, until_ms or 0)
                is_later = point is not None and point.is_better_than(part, state)
                yield replace(item, wal=point.bundle.id, at_ms=point.at_ms) if point and is_later else item
            elif writers:
                yield RestoreItem(name=record.id, snapshot="", source=node, holds=holds)


def may_begin(state: ClusterState, progress: RestoreProgress, nodes: Sequence[NodeSnapshot], now_ms: int) -> bool:
    """Return whether the expected nodes have joined, and have found their runtimes or had the time to."""
    ready = [one for one in nodes if one.facts.runtimes and all(each.is_available for each in one.facts.runtimes)]
    has_waited = all(now_ms >= one.admitted_at_ms + ENGINE_WAIT_MS for one in state.nodes.values())
    has_joined = len(state.nodes) >= progress.nodes or bool(progress.successors)
    return not progress.holds_all or (has_joined and (has_waited or len(ready) >= progress.nodes))


def is_wanted(state: ClusterState, item: RestoreItem) -> bool:
    """Return False once the data has returned in another way, or the user has given it up."""
    if item.source is None:
        return item.name in built_images(state)
    record = state.volumes.get(item.name)
    if record is not None and record.homes:
        return item.source in record.lost
    return any(one in state.services for one in item.holds)


def choose_target(
    state: ClusterState, progress: RestoreProgress, item: RestoreItem, nodes: Sequence[NodeSnapshot]
) -> NodeId:
    """Keep the data of one old node together, on its namesake if there is one. Raises NotAvailableError."""
    assert item.source is not None, "an image can go to any node"
    old = state.revoked.get(item.source)
    specs = [one.service.spec for one in mounts_by_volume(state).get(item.name, ())]
    related = {item.name, *(one.id for spec in specs for one in local_volumes(spec))}
    taken = {one.target for one in progress.pending if one.name in related and one.source != item.source}
    taken |= {one.node for one in state.volumes[item.name].locations} if item.name in state.volumes else set()
    reasons = {one.id: "has another replica's copy" for one in nodes if one.id in taken}
    for node in nodes:
        if unfit := next(filter(None, (check_static_fit(spec, node) for spec in specs)), None):
            reasons[node.id] = unfit.reason
    if not (fitting := [one for one in nodes if one.id not in reasons]):
        described = ", ".join(f"{one.facts.name} {reasons[one.id]}" for one in nodes)
        raise NotAvailableError(f"no node can take it ({described}); add or label one")
    companions = {one.target for one in progress.pending if one.name in related and one.source == item.source}
    old_names = {state.revoked[one.source].name for one in progress.pending if one.source in state.revoked}
    successor, used = progress.successors.get(item.source), list(progress.successors.values())

    def rank(node: NodeSnapshot) -> tuple[bool, bool, bool, int]:
        name = node.facts.name
        is_namesake = old is not None and name == old.name
        return (
            node.id not in companions,
            node.id != successor,
            not is_namesake,
            used.count(node.id) + (name in old_names),
        )

    return min(fitting, key=rank).id
