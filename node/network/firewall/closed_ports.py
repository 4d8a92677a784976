"""Decide whether a host must keep a port closed, and whether its firewall closes it. No I/O.

A firewall closes a port if it blocks a client that no rule singles out, and makes no exception for that port. Rules
that admit some hosts to every port do not count: they are usually meant for the other nodes, not for the app's clients.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from node.network.address_set import AddressSet
from node.network.firewall.detection import firewall_of, input_chains
from node.network.iptables.port_access import (
    BLOCKING,
    USER_CHAIN,
    HostFilter,
    InputChain,
    Packet,
    PortAccess,
    Rule,
    filter_program,
)
from orca.model.nodes.facts import ClosedPort
from orca.model.spec.ingress import RelayedPort

_PORT_OPTIONS: Final = frozenset({"--dport", "--dports", "--ctorigdstport"})
_NETWORK: Final = "ALLOWED_NETWORK"


class HostPorts:
    """Judges the ports of `host` by the `restrictions` of all nodes. Raises ValueError for an unreadable rule."""

    def __init__(self, host: HostFilter, restrictions: Sequence[HostFilter], version: int) -> None:
        self._host = host
        self._version = version
        self._access = PortAccess([host], version, restrictions)
        self._chains = input_chains(host)

    def banned(self, port: RelayedPort) -> AddressSet | None:
        """Return the clients that are banned from `port`; None if it is open only to a few."""
        return self._access.banned(port)

    def too_open(self, port: RelayedPort) -> ClosedPort | None:
        """Return why the host must not listen on `port`, or None if it may."""
        opening = self._access.opening(port)
        # The gate enforces bans. If one closed the port, anyone could take a site down by provoking fail2ban.
        if opening is None or self.banned(port) is not None:
            return None
        reason = f"INPUT would admit clients that {USER_CHAIN} on {opening.restricted_on} keeps out"
        return ClosedPort(port=port.listen, reason=reason, fix=restriction_fix(port.listen, self._version))

    def blocked(self, port: RelayedPort, protocol: str = "tcp") -> ClosedPort | None:
        """Return how the host's firewall closes `port`, or None if it does not."""
        if not self._host.interfaces:
            return None

        packet = Packet(self._host, port, self._host.interfaces[0], is_forwarded=False, protocol=protocol)
        for chain in self._chains:
            if not _Stranger(packet, chain).is_blocked():
                continue
            is_restricted = self._access.is_restricted(port)
            if is_restricted and not chain.table and not self._access.loses_clients(port):
                continue

            firewall = firewall_of(chain, self._version)
            for_all = firewall.allow(port.listen, protocol)
            for_some = firewall.allow(port.listen, protocol, source=_NETWORK)
            fix = f"allow everyone with `{for_all}`, or only some clients with `{for_some}`"
            if is_restricted:
                fix = f"allow only the clients that {USER_CHAIN} admits, with `{for_some}`"
            if firewall.forgets_rules:
                fix += ", and make that rule permanent"
            reason = "the host's firewall blocks it" + (" on IPv6" if self._version == 6 else "")
            return ClosedPort(port=port.listen, reason=reason, fix=fix)
        return None


class _Stranger(NamedTuple):
    """Follows the packet of a client that is in no network or set that a rule names."""

    packet: Packet
    start: InputChain

    def is_blocked(self) -> bool:
        verdict = self._follow(self.start.name, names_port=False)
        return self.start.drops if verdict is None else verdict

    def _follow(self, chain: str, *, names_port: bool) -> bool | None:
        """Return whether `chain` closes the port; None if the packet returns. `names_port`: a rule on the way did."""
        for rule in self.start.rules.get(chain, ()):
            if self._makes_exception(rule, names_port=names_port):
                return False
            if not self._matches(rule):
                continue

            if rule.target == "ACCEPT" or rule.target in BLOCKING:
                return rule.target != "ACCEPT"
            if rule.target == "RETURN":
                return None
            verdict = self._follow(rule.target, names_port=names_port or _names_port(rule))
            if verdict is not None or rule.is_goto:
                return verdict
        return None

    def _matches(self, rule: Rule) -> bool:
        for option, value, is_negated in rule.conditions:
            holds = self.packet.decide(option, value)
            if holds is None:
                # A client stays within rate limits, and a rule that nothing here understands is no evidence.
                holds = option.startswith("--limit") or (option == "unknown" and is_negated)
            if holds == is_negated:
                return False
        return True

    def _makes_exception(self, rule: Rule, *, names_port: bool) -> bool:
        """Return whether `rule` lets other clients reach this port in particular."""
        if not self._matches(rule):
            return self._may_admit(rule, names_port=names_port)

        # As in "drop unless it comes from the office". The office still needs the policy to let it in.
        spares_some = any(condition.is_negated for condition in rule.conditions)
        if len(self.packet.host.interfaces) > 1:
            spares_some |= any(condition.option == "-i" for condition in rule.conditions)
        if rule.target in BLOCKING and spares_some and (names_port or _names_port(rule)):
            rest = {name: [other for other in rules if other != rule] for name, rules in self.start.rules.items()}
            return not _Stranger(self.packet, self.start._replace(rules=rest)).is_blocked()
        return False

    def _may_admit(self, rule: Rule, *, names_port: bool) -> bool:
        for option, value, is_negated in rule.conditions:
            if option != "-i" and self.packet.decide(option, value) == is_negated:
                return False

        names_port = names_port or _names_port(rule)
        if rule.target in {"ACCEPT", "RETURN"}:
            return names_port
        return any(self._may_admit(inner, names_port=names_port) for inner in self.start.rules.get(rule.target, ()))


def _names_port(rule: Rule) -> bool:
    return any(condition.option in _PORT_OPTIONS and not condition.is_negated for condition in rule.conditions)


def restriction_fix(port: int, version: int) -> str:
    """Return how to make `INPUT` as strict as `DOCKER-USER`."""
    return (
        f"keep the same clients out in INPUT on every node, as with `{filter_program(version)} -I INPUT -i INTERFACE "
        f"! -s {_NETWORK} -p tcp --dport {port} -j DROP`, and make that rule permanent"
    )
