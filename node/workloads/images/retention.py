"""Decide which images must stay, and on which nodes. No I/O."""

import hashlib
from collections.abc import Iterable, Mapping
from typing import Final

from consensus.state.cluster import ClusterState
from node.core.services.lookup import retained_specs
from node.runtime.image_identity import LocalImage
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import NodeId, ProjectName
from orca.model.images.pins import ImagePin, image_of, pin_of
from orca.model.images.references import parse_reference
from orca.model.nodes.facts import NodeAvailability, NodeFacts
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.service import RuntimeKind

HOLDERS: Final = 2
"""Nodes that keep a project's local images, besides those that built or ran them."""


def needed_images(state: ClusterState, images: Iterable[LocalImage]) -> list[LocalImage]:
    """Select the images that a retained revision is pinned to, or names without a pin."""
    needed: set[str] = set()
    for spec in retained_specs(state):
        pin = pin_of(spec)
        needed |= {pin.digest, pin.fingerprint} if pin.digest else {parse_reference(image_of(spec)).name}
    return [
        one
        for one in images
        if needed & {one.fingerprint, *one.tags, *one.digests, *(name.partition("@")[2] for name in one.digests)}
    ]


def holders(state: ClusterState, alive: Mapping[NodeId, NodeFacts], project: ProjectName) -> list[NodeId]:
    """Choose the members that keep a project's local images, by rendezvous hashing; drained nodes come last."""

    def rank(node: NodeId) -> tuple[bool, bytes]:
        is_leaving = state.nodes[node].availability is not NodeAvailability.ACTIVE
        return is_leaving, hashlib.sha256(f"{project} {node}".encode()).digest()

    eligible = [
        node
        for node, facts in alive.items()
        if _is_member(state, node)
        and not facts.is_witness
        and any(one.kind is RuntimeKind.DOCKER and one.is_available for one in facts.runtimes)
    ]
    return sorted(eligible, key=rank)[:HOLDERS]


def may_fetch(state: ClusterState, peer: NodeId, pin: ImagePin) -> bool:
    """Return whether `peer` may fetch an image: any retained one for a member, only assigned ones for a worker."""
    if _is_member(state, peer):
        specs = retained_specs(state)
    else:
        own = state.allocation_table.of_node(peer).values()
        specs = (state.spec_of(one) for one in own if one.desired is DesiredStatus.RUNNING)
    return bool(pin.digest) and (pin.digest, pin.fingerprint) in (
        (one.digest, one.fingerprint) for one in map(pin_of, specs)
    )


def _is_member(state: ClusterState, node: NodeId) -> bool:
    return node in state.nodes and state.nodes[node].role is NodeRole.MEMBER
