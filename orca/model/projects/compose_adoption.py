"""API bodies for adopting a project that Docker Compose runs on a node's host."""

import msgspec

from orca.model.ids import NodeId, ProjectName


class _Body(msgspec.Struct, frozen=True, kw_only=True):
    """A request or response body, or a part of one."""


class ComposeContainer(_Body, frozen=True, kw_only=True):
    """Replica `number`, counted from 1, of a Compose service.

    `volumes` and `binds` map mount points to Docker volumes and to host paths, whose links are resolved. `writes` are
    those that it may write to.
    """

    id: str
    name: str
    service: str
    number: int
    is_running: bool
    restart: str
    restart_attempts: int = 0
    depends_on: tuple[str, ...] = ()
    volumes: dict[str, str] = {}
    binds: dict[str, str] = {}
    writes: tuple[str, ...] = ()


class ComposeProjectReply(_Body, frozen=True, kw_only=True):
    """What Docker Compose has created for a project on `node`.

    `volumes` maps the keys in the file to Docker volumes. `others` are the other Compose projects there. `known` are
    the volumes of the Orca project that was asked about, each with its exact Docker name if it has one.
    """

    node: str
    containers: tuple[ComposeContainer, ...] = ()
    volumes: dict[str, str] = {}
    others: tuple[str, ...] = ()
    known: dict[str, str] = {}


class VolumeLink(_Body, frozen=True, kw_only=True):
    """The exact Docker name of `volume`, which is empty if it has none, and the nodes that have it."""

    volume: str
    engine_name: str
    nodes: tuple[NodeId, ...] = ()


class AdoptRequest(_Body, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Use Docker volumes, the values of `volumes`, as the volumes of `project` that its keys name."""

    project: ProjectName
    volumes: dict[str, str] = {}


class Adoption(_Body, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The containers and volume links from before an adoption. Sending it back reverts the adoption."""

    project: ProjectName
    containers: tuple[ComposeContainer, ...] = ()
    links: tuple[VolumeLink, ...] = ()
