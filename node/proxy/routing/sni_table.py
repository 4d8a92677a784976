"""The immutable table of certificates by server name, replaced atomically. No I/O."""

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from node.proxy.routing.route_table import normalize_host


class Chain(msgspec.Struct, frozen=True, kw_only=True):
    """A private key and certificate chain (PEM: key, leaf, issuers) valid for `names`.

    A name is a domain, or `*.domain`, which matches exactly one more label (RFC 6125 §6.4.3).
    """

    names: tuple[str, ...]
    pem: bytes
    is_from_ingress_ca: bool = False

    def __repr__(self) -> str:
        return f"Chain({', '.join(self.names)})"


class CertificateTable:
    """All chains of a node; immutable once `build_certificate_table` has built it.

    `anonymous` is served to clients without SNI, such as those that connect by address; None rejects them.
    """

    __slots__ = ("_by_name", "_chains", "anonymous")

    def __init__(self, by_name: dict[str, Chain], anonymous: Chain | None) -> None:
        self._by_name = by_name
        self._chains = frozenset(chain.pem for chain in by_name.values())
        self.anonymous = anonymous

    def find(self, name: str | None) -> Chain | None:
        """Return the chain for a server name: an exact match, else the wildcard one label up."""
        if name is None:
            return self.anonymous
        plain = normalize_host(name)
        found = self._by_name.get(plain)
        if found is not None:
            return found
        first, dot, parent = plain.partition(".")
        return self._by_name.get(f"*.{parent}") if first and dot else None

    def chains(self) -> dict[bytes, Chain]:
        """Return all chains except `anonymous` by PEM, each with only the names that resolve to it."""
        names: dict[bytes, list[str]] = {}
        for name, chain in self._by_name.items():
            names.setdefault(chain.pem, []).append(name)
        return {pem: replace(self._by_name[found[0]], names=tuple(found)) for pem, found in names.items()}

    def serves(self, pem: bytes) -> bool:
        """Return whether the table serves the chain `pem`."""
        return pem in self._chains or (self.anonymous is not None and self.anonymous.pem == pem)

    def __len__(self) -> int:
        return len(self._by_name)


def build_certificate_table(chains: Iterable[Chain], anonymous: Chain | None = None) -> CertificateTable:
    """Build the table; if two chains cover the same name, the first wins."""
    by_name: dict[str, Chain] = {}
    for chain in chains:
        for name in chain.names:
            by_name.setdefault(normalize_host(name), chain)
    return CertificateTable(by_name, anonymous)
