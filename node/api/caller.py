"""The caller of a request and its access rights. No I/O."""

import enum
from collections.abc import Awaitable, Callable

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.queries.access.preview_names import SEPARATOR, is_within, preview_name_problem, with_previews
from node.api.local_access.policy import LocalClient
from orca.errors import ForbiddenError, OrcaError
from orca.model.access.roles_and_ca_states import ApiRole, Author, TokenGrant
from orca.model.ids import ProjectName, ServiceId, TokenId, split_service_id

_RANKS = {ApiRole.VIEWER: 1, ApiRole.DEPLOYER: 2, ApiRole.ADMIN: 3}


class PeerKind(enum.Enum):
    """The transport on which a connection arrived."""

    UNIX = "unix"
    TCP = "tcp"
    NODE = "node"


class Peer(msgspec.Struct, frozen=True, kw_only=True):
    """The remote end of a connection. `address` is an IP address or a node ID; a unix peer has `uid` and `pid`.

    `local` is set for a local client once it has been looked up. `forwarded_for` is the client that a trusted proxy
    names in the current request. `is_ingress` means that this proxy is the node's own, for the dashboard's domain.
    """

    kind: PeerKind
    address: str = ""
    port: int = 0
    uid: int = -1
    pid: int = 0
    local: LocalClient | None = None
    forwarded_for: str = ""
    is_ingress: bool = False

    @property
    def actor(self) -> str:
        """The local user as the audit log names it; empty if unknown."""
        if self.kind is not PeerKind.TCP or self.local is None or self.local.is_relay:
            return ""
        return f"user:{self.local.user}" if self.local.user else ""

    def __str__(self) -> str:
        if self.forwarded_for:  # a proxy does not report the client's port
            return f"tcp:{self.forwarded_for}:0 (forwarded)"
        match self.kind:
            case PeerKind.UNIX:
                return f"unix:{self.uid}"
            case PeerKind.TCP:
                return f"tcp:{self.address}:{self.port}"
            case PeerKind.NODE:
                return f"node:{self.address}"


class Caller(msgspec.Struct, frozen=True, kw_only=True):
    """The identity behind a request. `role` is None for an anonymous caller of a public route.

    `is_relayed` marks a request that another node received from `origin` and forwarded; it is not forwarded again.
    `session` identifies the dashboard session that made the request, if any.

    `projects` is the limit that was granted. Given the cluster's `state`, it also covers the previews that belong to
    those projects. That is looked up on every use, because a stream or session can outlast a preview.
    `only_project` is the filter of a list, which hides every other project.
    """

    actor: str
    origin: str
    role: ApiRole | None
    projects: tuple[ProjectName, ...] = ()
    token: TokenId | None = None
    is_relayed: bool = False
    session: bytes | None = None
    only_project: ProjectName | None = None
    state: Callable[[], ClusterState] | None = None

    @property
    def visible_projects(self) -> tuple[ProjectName, ...]:
        """The projects that the caller may access at this moment, for a filter; empty for all. Never store them."""
        if self.only_project is not None:
            return (self.only_project,)
        if not self.projects or self.state is None:
            return self.projects
        return with_previews(self.state(), self.projects)

    @property
    def is_revocable(self) -> bool:
        """Whether the caller can lose access while a request is open."""
        return self.token is not None or self.session is not None

    @property
    def author(self) -> Author:
        """The caller as recorded in the audit log."""
        return Author(actor=self.actor, origin=self.origin)

    def has_role(self, role: ApiRole) -> bool:
        """Return whether the caller's role includes `role`."""
        return self.role is not None and _RANKS[self.role] >= _RANKS[role]

    def can_access(self, project: ProjectName) -> bool:
        """Return whether the caller may access `project`."""
        if self.only_project not in {None, project}:
            return False
        if self.state is None:
            return not self.projects or project in self.projects
        return is_within(self.state(), self.projects, project)

    def can_access_service(self, service: ServiceId) -> bool:
        """Return whether the caller may access `service`."""
        return self.can_access(split_service_id(service)[0])

    def check_project(self, project: ProjectName) -> None:
        """Raise ForbiddenError unless the caller may access `project`."""
        if not self.can_access(project):
            own = ", ".join(self.projects)
            raise ForbiddenError(
                f"{self.actor} has no access to project {project[:80]!r}; allowed projects: {own}",
                hint=f"a preview needs an unused name of the form {self.projects[0]}{SEPARATOR}LABEL",
            )

    def check_deploy(self, project: ProjectName, source: ProjectName | None) -> None:
        """Raise ForbiddenError unless the caller may deploy `project`, as a preview of `source` if that is set."""
        self.check_project(source or project)
        if self.state is not None and (problem := preview_name_problem(self.state(), self.projects, project, source)):
            raise ForbiddenError(f"permission denied for {self.actor}: {problem}")
        self.check_project(project)


def caller_of(grant: TokenGrant, origin: str, *, is_relayed: bool = False) -> Caller:
    """Return the caller that holds the token of `grant`."""
    return Caller(
        actor=f"sso:{grant.user}" if grant.user else f"token:{grant.name}",
        origin=origin,
        role=grant.role,
        projects=grant.projects,
        token=grant.token,
        is_relayed=is_relayed,
    )


RevocationWatcher = Callable[[], Awaitable[OrcaError]]
"""Waits until the caller loses access, and returns the error that closes its stream."""
