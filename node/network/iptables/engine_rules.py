"""Find Docker's rules in the output of `iptables-save`, and plan how to put them back. No I/O.

Docker writes its rules only when it starts or something changes, and their layout differs between its releases. Copying
them is therefore more exact than deriving them. Docker's rules lead clients past the host's `INPUT`, so they must
never return without the restrictions in `DOCKER-USER`. The administrator's other rules are left alone.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from node.runtime.network_attachment_types import PublishedPort

_USER_CHAIN: Final = "DOCKER-USER"
_SHARED_CHAINS: Final = frozenset(
    {("filter", "FORWARD"), ("nat", "PREROUTING"), ("nat", "OUTPUT"), ("nat", "POSTROUTING"), ("raw", "PREROUTING")}
)
"""The built-in chains to which Docker adds rules."""
_DEFAULT_BRIDGE: Final = re.compile(r"docker0|docker_gwbridge|br-[0-9a-f]{12}")


class Rule(NamedTuple):
    """One rule. `text` is what follows `-A CHAIN`."""

    table: str
    chain: str
    text: str

    def option(self, name: str) -> str:
        """Return the value of an option such as `-j`; empty if the rule has none."""
        found = re.search(rf"(?:^| ){name} (\S+)", self.text)
        return found[1] if found else ""

    @property
    def interfaces(self) -> set[str]:
        """The interfaces that the rule names."""
        return {self.option("-i"), self.option("-o")} - {"", "lo"}


class EngineRules(NamedTuple):
    """Docker's chains, as (table, name), and its rules in order. `filters` has all other added chains of that table."""

    chains: tuple[tuple[str, str], ...] = ()
    rules: tuple[Rule, ...] = ()
    filters: Mapping[str, Sequence[Rule]] = {}


def read_engine_rules(listing: str) -> EngineRules:
    """Return Docker's part of the output of `iptables-save`."""
    chains: list[tuple[str, str]] = []
    rules: list[Rule] = []
    filters: dict[str, list[Rule]] = {}
    table = ""
    for line in listing.splitlines():
        if line.startswith("*"):
            table = line[1:]
        elif found := re.match(r":(\S+) - ", line):
            name = found[1]
            if name.startswith("DOCKER"):
                chains.append((table, name))
            if table == "filter" and (name == _USER_CHAIN or not name.startswith("DOCKER")):
                filters[name] = []
        elif found := re.fullmatch(r"-A (\S+) (.+)", line):
            rule = Rule(table, found[1], found[2])
            rules.append(rule)
            if table == "filter" and rule.chain in filters:
                filters[rule.chain].append(rule)

    own_chains = {chain for chain in chains if chain[1] != _USER_CHAIN}
    bridges = {name for rule in rules if (rule.table, rule.chain) in own_chains for name in rule.interfaces}
    has_forward_chain = ("filter", "DOCKER-FORWARD") in own_chains  # since Docker 28, FORWARD has only its jumps

    def is_engines(rule: Rule) -> bool:
        if (rule.table, rule.chain) not in _SHARED_CHAINS:
            return (rule.table, rule.chain) in own_chains
        if rule.option("-j").startswith("DOCKER"):
            return True
        if rule.option("-j") not in {"ACCEPT", "DROP", "MASQUERADE", "SNAT"} or "--comment" in rule.text:
            return False
        names_bridge = any(name in bridges or _DEFAULT_BRIDGE.fullmatch(name) for name in rule.interfaces)
        return names_bridge and not (rule.chain == "FORWARD" and has_forward_chain)

    return EngineRules(tuple(chains), tuple(filter(is_engines, rules)), filters)


def on_interfaces(saved: EngineRules, interfaces: Collection[str]) -> EngineRules:
    """Drop the rules of networks that have been removed."""
    return saved._replace(rules=tuple(rule for rule in saved.rules if rule.interfaces.issubset(interfaces)))


def was_flushed(saved: EngineRules, current: EngineRules) -> bool:
    """Return whether a built-in chain has lost all of Docker's rules, which only the raw table does by itself."""
    before, after = ({(rule.table, rule.chain) for rule in rules.rules} for rules in (saved, current))
    return any(chain in _SHARED_CHAINS and chain[0] != "raw" for chain in before - after)


def unserved_bridges(current: EngineRules, bridges: Collection[str]) -> list[str]:
    """Return those of `bridges` for which Docker's rules are missing."""
    has_nat = any((rule.table, rule.chain) == ("nat", "PREROUTING") for rule in current.rules)
    has_hook = any((rule.table, rule.chain) == ("filter", "FORWARD") for rule in current.rules)
    filtered = {name for rule in current.rules if rule.table == "filter" for name in rule.interfaces}
    return sorted(bridge for bridge in bridges if not (has_nat and has_hook and bridge in filtered))


def restore_input(saved: EngineRules, current: EngineRules, published: Collection[PublishedPort]) -> str:
    """Return input for `iptables-restore --noflush` that adds what `current` lacks of `saved`.

    A port's rules are restored only if it is still `published` at the same address, which another container may have.
    """
    wanted = [rule for rule in saved.rules if _is_current(rule, published)]
    lines: list[str] = []
    # Each table is a transaction of its own. If the restrictions fail, no port must have been opened.
    for table in sorted({rule.table for rule in wanted}, key=lambda table: (table != "filter", table)):
        lines.append(f"*{table}")
        lines += [f"-N {chain[1]}" for chain in saved.chains if chain[0] == table and chain not in current.chains]
        if table == "filter":
            lines += _restriction_commands(saved, current)
        for chain in dict.fromkeys(rule.chain for rule in wanted if rule.table == table):
            lines += _chain_commands([rule for rule in wanted if rule[:2] == (table, chain)], set(current.rules))
        lines.append("COMMIT")
    return "".join(f"{line}\n" for line in lines)


def _restriction_commands(saved: EngineRules, current: EngineRules) -> Iterator[str]:
    """Refill `DOCKER-USER` and the chains that it leads to. One that the reload has given rules keeps those."""
    lost = []
    pending = [_USER_CHAIN]
    while pending:
        chain = pending.pop()
        is_emptied = all(map(_is_automatic, current.filters.get(chain, ())))
        if chain in saved.filters and chain not in lost and is_emptied:
            lost.append(chain)
            pending += (rule.option("-j") or rule.option("-g") for rule in saved.filters[chain])

    yield from (f"-N {chain}" for chain in lost if chain != _USER_CHAIN and chain not in current.filters)
    for chain in lost:
        yield from (f"-D {chain} {rule.text}" for rule in current.filters.get(chain, ()))
        yield from (f"-A {chain} {rule.text}" for rule in saved.filters[chain])


def _is_automatic(rule: Rule) -> bool:
    """Orca and Docker may each put a rule back into `DOCKER-USER` first. It must not pass for the reload's choice."""
    return rule.chain == _USER_CHAIN and (rule.text == "-j RETURN" or rule.text.startswith("-j ORCA-"))


def _chain_commands(rules: list[Rule], present: set[Rule]) -> Iterator[str]:
    """Rewrite all of a chain's `rules` if one is missing, to keep their order."""
    if present.issuperset(rules):
        return
    yield from (f"-D {rule.chain} {rule.text}" for rule in rules if rule in present)
    for position, rule in enumerate(rules, start=1):
        # In FORWARD they precede the host's rules, as Docker has it. In nat and raw, Orca's must precede them.
        place = f"-I FORWARD {position}" if rule.chain == "FORWARD" else f"-A {rule.chain}"
        yield f"{place} {rule.text}"


def _is_current(rule: Rule, published: Collection[PublishedPort]) -> bool:
    protocol, port, target = rule.option("-p"), rule.option("--dport"), rule.option("-j")
    if target == "DNAT":
        address, _, inner = rule.option("--to-destination").rpartition(":")
        wanted = (protocol, port, address.strip("[]"), inner)
        return any(wanted == (one.protocol, str(one.host_port), one.address, str(one.port)) for one in published)
    if target == "ACCEPT" and port and rule.table == "filter":
        wanted_port = (protocol, rule.option("-d").partition("/")[0], port)
        return any(wanted_port == (one.protocol, one.address, str(one.port)) for one in published)
    return True
