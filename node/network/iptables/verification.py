"""Tell whether the kernel still has the rules that were written. No I/O.

iptables lists a rule in other words than it was given, so the texts cannot be compared. Instead, each table gets a
chain whose only rule is a checksum. A reload of saved rules replaces a whole table, and so brings an older checksum
back. A flushed chain or a deleted rule shows in the number of rules.
"""

import hashlib
import re
from collections.abc import Container, Mapping, Sequence
from typing import Final

type RulesByChain = Mapping[str, Sequence[str]]

_DOCKERS_FILTER: Final = re.compile(r"-d \S+ ! -i (br-[0-9a-f]{12})( -p \w+ -m \w+ --dport \d+)? -j DROP")


def with_checksum(chains: RulesByChain, checksum_chain: str) -> RulesByChain:
    """Return the `chains` of one table, and one more that identifies their rules. No packet enters it."""
    digest = hashlib.sha256(repr(chains).encode()).hexdigest()[:16]
    return {**chains, checksum_chain: [f'-m comment --comment "checksum {digest}"']}


def read_chains(listing: str) -> RulesByChain:
    """Return the rules in the output of `iptables -S`."""
    chains: dict[str, list[str]] = {}
    for line in listing.splitlines():
        if line.startswith("-A "):
            chain, _, rule = line.removeprefix("-A ").partition(" ")
            chains.setdefault(chain, []).append(rule)
    return chains


def has_rules(found: RulesByChain, written: RulesByChain, checksum_chain: str) -> bool:
    """Return whether a table has the chains that were `written` with their checksum."""
    if found.get(checksum_chain) != written[checksum_chain]:
        return False
    return all(len(found.get(chain, ())) == len(rules) for chain, rules in written.items())


def stale_filters(listing: str, bridges: Container[str]) -> list[str]:
    """Return Docker's rules in a listing of the raw table that name a bridge other than `bridges`."""
    filters = map(_DOCKERS_FILTER.fullmatch, read_chains(listing).get("PREROUTING", ()))
    return [found[0] for found in filters if found and found[1] not in bridges]
