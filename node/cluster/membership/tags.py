"""The gossip tags that distinguish Orca nodes from other members and describe them. Never blocks.

A node with embedded gossip uses its ID as its member name. A node cannot choose the name of a sidecar Serf agent, so
that member carries the ID in a tag.
"""

from typing import Final, Protocol

from gossip.driver import split_host_port
from gossip.machine import ORCA_TAG, SIDECAR_TAG
from gossip.swim_and_serf_messages import Address
from node.mesh.driver import MeshAddress
from orca.errors import InvalidConfigError
from orca.model.ids import NodeId
from orca.version import VERSION

VERSION_TAG: Final = ORCA_TAG
ID_TAG: Final = SIDECAR_TAG
MESH_TAG: Final = "mesh"
NAME_TAG: Final = "name"
CLUSTER_TAG: Final = "cluster"
ZONE_TAG: Final = "zone"
COMMIT_TAG: Final = "commit"
OWN_TAGS: Final = (VERSION_TAG, ID_TAG, MESH_TAG, NAME_TAG, CLUSTER_TAG, ZONE_TAG, COMMIT_TAG)
"""Tags that only the node itself may set."""
_TEXT_MAX: Final = 64


class Tagged(Protocol):
    """The member attributes that this module reads."""

    @property
    def node(self) -> str:
        """The member name."""
        ...

    @property
    def address(self) -> Address:
        """The gossip address."""
        ...

    @property
    def tags(self) -> dict[str, str]:
        """The member's tags."""
        ...


def own_tags(
    *, name: str, cluster: str, zone: str, mesh: MeshAddress | None, at: str, commit: str = ""
) -> dict[str, str]:
    """Return the tags of this node, whose gossip host is `at`. Together they must fit in 512 bytes."""
    tags = {VERSION_TAG: VERSION, NAME_TAG: name[:_TEXT_MAX], CLUSTER_TAG: cluster}
    if mesh is not None:
        tags[MESH_TAG] = str(mesh.port) if mesh.host == at else str(Address(mesh.host, mesh.port))
    if zone:
        tags[ZONE_TAG] = zone[:_TEXT_MAX]
    if commit:
        tags[COMMIT_TAG] = commit
    return tags


def node_of(member: Tagged) -> NodeId | None:
    """Return the member's node ID; None if it is not an Orca node."""
    if VERSION_TAG not in member.tags:
        return None
    return NodeId(member.tags.get(ID_TAG, member.node))


def name_of(member: Tagged) -> str:
    """Return the member's display name."""
    return member.tags.get(NAME_TAG, member.node) if VERSION_TAG in member.tags else member.node


def is_sidecar(member: Tagged) -> bool:
    """Return whether the member is a sidecar Serf agent that represents a node."""
    return VERSION_TAG in member.tags and ID_TAG in member.tags


def mesh_of(member: Tagged) -> MeshAddress | None:
    """Return the member's mesh address. The tag holds only the port if the host is the same as for gossip."""
    text = member.tags.get(MESH_TAG, "")
    if text.isdecimal():
        return MeshAddress(member.address.host, int(text)) if 0 < int(text) <= 65535 else None
    try:
        return MeshAddress(*split_host_port(text, 0))
    except InvalidConfigError:
        return None
