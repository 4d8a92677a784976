"""Choose the nodes that keep the blobs of retained revisions. No I/O."""

import hashlib
from collections.abc import Iterable
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.records.services import ServiceRecord
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import BlobDigest, NodeId, ProjectName
from orca.model.nodes.facts import NodeAvailability
from orca.model.spec.service import blobs_of

HOLDERS: Final = 2
"""Nodes that keep a project's blobs, besides those that received or ran them."""


def ranked_holders(state: ClusterState, alive: Iterable[NodeId], project: ProjectName) -> list[NodeId]:
    """Rank the nodes that can keep a project's blobs, by rendezvous hashing. Workers and drained nodes come last."""

    def rank(node: NodeId) -> tuple[bool, bool, bytes]:
        record = state.nodes[node]
        is_leaving = record.availability is not NodeAvailability.ACTIVE
        return is_leaving, record.role is not NodeRole.MEMBER, hashlib.sha256(f"{project} {node}".encode()).digest()

    records = (state.nodes[node] for node in alive if node in state.nodes)
    able = (record.id for record in records if not record.is_witness)
    return sorted(able, key=rank)


def held_blobs(state: ClusterState, alive: Iterable[NodeId], node: NodeId) -> list[BlobDigest]:
    """Return the blobs that `node` must keep, each service's newest first."""
    by_project: dict[ProjectName, dict[BlobDigest, None]] = {}
    for revision in state.retained_revisions(state.service_table.where(_has_blobs)):
        for digest in blobs_of(revision.spec):
            by_project.setdefault(revision.spec.project, {})[digest] = None
    nodes = {node, *alive}
    own = (blobs for project, blobs in by_project.items() if node in ranked_holders(state, nodes, project)[:HOLDERS])
    return list(dict.fromkeys(digest for blobs in own for digest in blobs))


def _has_blobs(record: ServiceRecord) -> bool:
    return any(blobs_of(revision.spec) for revision in record.revisions)
