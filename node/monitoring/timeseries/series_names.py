"""Series names, which are stored and have the form `<metric> <subject>`. No I/O."""

from typing import Final

import msgspec

from orca.model.ids import AllocationId, ServiceId, display_name

NODE: Final = "node"


class Subject(msgspec.Struct, frozen=True, kw_only=True):
    """The subject of a metric: the node, a service as the node's proxy sees it, a replica, or the path to a peer."""

    service: ServiceId | None = None
    allocation: AllocationId | None = None
    slot: int = 0
    peer: str = ""
    status: str = ""

    @property
    def name(self) -> str:
        """The display name; empty for the node."""
        if self.service is None:
            return ""
        shown = display_name(self.service)
        return shown if self.allocation is None else f"{shown}.{self.slot + 1}"


def replica_subject(service: ServiceId, slot: int, allocation: AllocationId) -> str:
    """Return the subject string of a replica."""
    return f"copy {service} {slot} {allocation}"


def service_subject(service: ServiceId) -> str:
    """Return the subject string of a service."""
    return f"service {service}"


def rejection_subject(service: ServiceId, status: int) -> str:
    """Return the subject string of a service's responses with one HTTP status."""
    return f"status {service} {status}"


def peer_subject(name: str) -> str:
    """Return the subject string of the path to another node."""
    return f"peer {name}"


def read_subject(text: str) -> Subject:
    """Parse a subject string. Anything unrecognized is the node."""
    kind, *words = text.split(" ")
    if kind == "copy" and len(words) == 3 and words[1].isdecimal():
        return Subject(service=ServiceId(words[0]), slot=int(words[1]), allocation=AllocationId(words[2]))
    if kind == "service" and len(words) == 1:
        return Subject(service=ServiceId(words[0]))
    if kind == "status" and len(words) == 2:
        return Subject(service=ServiceId(words[0]), status=words[1])
    return Subject(peer=" ".join(words) if kind == "peer" else "")


def split_series(name: str) -> tuple[str, Subject]:
    """Return the metric and subject of a series name."""
    figure, _, subject = name.partition(" ")
    return figure, read_subject(subject)
