"""Domain patterns of routes, and the API bodies for shared domains and for that of the dashboard.

A pattern is a name, `*.NAME` for every name below it, or `*` for a route without a domain.
"""

from typing import Final

import msgspec

from orca.model.ids import ProjectName, RequestId, ServiceId
from orca.model.observation import Observation

ANY_DOMAIN: Final = "*"
OWN_PROJECT: Final = ProjectName("@orca")
"""That of the routes to the daemon itself. No project can have this name."""
DASHBOARD_SERVICE: Final = ServiceId(f"{OWN_PROJECT}/dashboard")
"""Stands for the dashboard in routes, certificates and the access log."""


def pattern_of(domain: str | None) -> str:
    """Return the canonical pattern of a route's domain."""
    return ANY_DOMAIN if domain is None else domain.lower().removesuffix(".")


def covering(pattern: str) -> list[str]:
    """Return the patterns that match every name that `pattern` matches, from itself to `*`."""
    if pattern == ANY_DOMAIN:
        return [pattern]
    labels = pattern.removeprefix("*.").split(".")[-128:]  # no valid name has more
    return [pattern, *(".".join(("*", *labels[start:])) for start in range(1, len(labels))), ANY_DOMAIN]


class SharedDomain(msgspec.Struct, frozen=True, kw_only=True):
    """A domain that the limited tokens of `projects` may route although another project serves it."""

    domain: str
    projects: tuple[ProjectName, ...]


class SharedDomainsReply(msgspec.Struct, frozen=True, kw_only=True):
    """The shared domains, sorted by name."""

    observation: Observation
    domains: tuple[SharedDomain, ...] = ()


class ShareDomainRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Adds `projects` to those that a domain is shared with."""

    projects: tuple[ProjectName, ...]
    request_id: RequestId | None = None


class DashboardDomainRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Sets the domain of the dashboard and the API, in place of any earlier one."""

    domain: str
    request_id: RequestId | None = None


class DashboardDomainReply(msgspec.Struct, frozen=True, kw_only=True):
    """The domain of the dashboard and the API, or null.

    The two flags say whether Orca orders its certificate and manages its DNS records, not whether it has succeeded.
    """

    observation: Observation
    domain: str | None
    uses_public_ca: bool
    is_in_managed_zone: bool
