"""Choose the Host header of an HTTP check that names none. No I/O.

Most programs accept `localhost`, and some serve their health path only under that name. Django and Rails accept only
the domains in their settings. So a check starts with `localhost`, and tries the service's domains if it is rejected.
"""

from collections.abc import Iterable
from typing import Final

from orca.model.spec.service import ServiceSpec

LOCALHOST: Final = "localhost"
_DOMAINS_MAX: Final = 8


def domains_of(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the names under which requests reach the replicas, with one example for each wildcard."""
    domains = [route.domain for route in spec.routes if route.domain and route.redirect is None]
    domains.sort(key=lambda domain: "*" in domain)
    return tuple(dict.fromkeys(domain.replace("*", "www") for domain in domains))[:_DOMAINS_MAX]


def may_reject_host(status: int) -> bool:
    """Return whether a response can mean that the name is unknown. A server error is the program's verdict."""
    return status in {400, 401, 403, 404, 421}


class HostHeaders:
    """The names that one check of one instance tries, in order."""

    def __init__(self, domains: Iterable[str] = ()) -> None:
        self.candidates = tuple(dict.fromkeys((LOCALHOST, *domains)))

    def on_accepted(self, host: str, *, has_passed: bool) -> None:
        """Try `host` first from now on. Once it has passed, no other name may hide a later failure."""
        self.candidates = (host,) if has_passed else tuple(dict.fromkeys((host, *self.candidates)))
