"""The leader's requests of `Purpose.INSPECTION`. The response to each is an `Inspection`."""

import msgspec

from orca.model.ids import AllocationId, LogIndex, ProjectName
from orca.model.updates.findings import Findings


class Page(msgspec.Struct, frozen=True, kw_only=True):
    """A GET request, as the ingress would send it to `port` of a replica. `address` names the page for users."""

    address: str
    port: int
    host: str
    path: str
    scheme: str = "http"
    prefix: str | None = "/"
    """A redirect to a path with this prefix reaches the same replica unchanged. None if the route rewrites paths."""


class _Request(msgspec.Struct, frozen=True, kw_only=True):
    project: ProjectName
    after: LogIndex = LogIndex(0)


class FetchPages(_Request, frozen=True, kw_only=True, tag="pages"):
    """Asks how a replica responds to `pages`."""

    allocation: AllocationId
    pages: tuple[Page, ...]


class ReadDatabases(_Request, frozen=True, kw_only=True, tag="databases"):
    """Asks for the servers in a replica, or else for the SQLite files in the pool. It also `verifies` their data."""

    allocation: AllocationId | None = None
    verifies: bool = False


class ReadLog(_Request, frozen=True, kw_only=True, tag="log"):
    """Asks for the last `lines` of a replica."""

    allocation: AllocationId
    lines: int = 6


class ReadCpuTime(_Request, frozen=True, kw_only=True, tag="cpu"):
    """Asks how much CPU time a replica has used."""

    allocation: AllocationId


class WatchFiles(_Request, frozen=True, kw_only=True, tag="watch"):
    """Begins to record which files a stopped rehearsal uses in its next run."""


class CompareFiles(_Request, frozen=True, kw_only=True, tag="files"):
    """Asks which data of the control a release ignores. The control gets it too, once it works."""


class Prepare(_Request, frozen=True, kw_only=True, tag="prepare"):
    """Fetches the images of the release. If it `needs_room`, a copy of the local replicas must fit into memory."""

    needs_room: bool = False


class Inspection(msgspec.Struct, frozen=True, kw_only=True):
    """The response to any request."""

    findings: Findings = Findings()
    lines: tuple[str, ...] = ()
    cpu_ns: int = 0


type Request = FetchPages | ReadDatabases | ReadLog | ReadCpuTime | WatchFiles | CompareFiles | Prepare
