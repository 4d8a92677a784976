"""Tell from the kernel's rules which program manages a firewall. No I/O.

An installed program is no evidence: enabling an idle ufw beside a provider's own rules can keep a host from booting.
"""

from typing import Final

from node.network.iptables.port_access import BLOCKING, HostFilter, InputChain, Table, filter_program
from orca.model.network.firewall import Firewall

_UFW_CHAINS: Final = frozenset({"ufw-before-input", "ufw6-before-input"})


def input_chains(host: HostFilter) -> tuple[InputChain, ...]:
    """Return the chains that an incoming packet must pass. Raises ValueError for an unreadable rule."""
    table = Table(host)
    return (InputChain("", "INPUT", table.drops_input, table.chains), *host.native_chains)


def active_firewalls(host: HostFilter, version: int) -> list[Firewall]:
    """Return the firewalls that can block an incoming packet. Raises ValueError for an unreadable rule."""
    filtering = [chain for chain in input_chains(host) if chain.drops or _can_block(chain, chain.name)]
    return list(dict.fromkeys(firewall_of(chain, version) for chain in filtering))


def firewall_of(chain: InputChain, version: int) -> Firewall:
    """Return the firewall in which a port must be opened to pass `chain`."""
    if chain.rules.keys() & _UFW_CHAINS and not _blocks_before_ufw(chain):
        return Firewall(program="ufw", version=version)
    if chain.table == "inet firewalld" or "INPUT_ZONES" in chain.rules:
        return Firewall(program="firewalld", version=version)
    if chain.table:
        return Firewall(program="nft", version=version, chain=f"{chain.table} {chain.name}")
    return Firewall(program=filter_program(version), version=version)


def _can_block(start: InputChain, name: str) -> bool:
    return any(rule.target in BLOCKING or _can_block(start, rule.target) for rule in start.rules.get(name, ()))


def _blocks_before_ufw(chain: InputChain) -> bool:
    for rule in chain.rules.get(chain.name, ()):
        if rule.target in _UFW_CHAINS:
            return False
        if rule.target in BLOCKING and not rule.conditions:
            return True
    return False
