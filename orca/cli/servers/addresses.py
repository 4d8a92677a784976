"""Choose the addresses at which other nodes and clients reach each host, and explain blocked ports. No I/O."""

from collections.abc import Collection, Mapping, Sequence
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_interface, ip_network
from typing import NamedTuple

from orca.client.ssh import SshDestination
from orca.errors import InvalidRequestError, NotAvailableError, Problem
from orca.model.network.firewall import Firewall, opening_advice
from orca.model.nodes.ingress_facts import host_address


class Probe(NamedTuple):
    """An attempt of the host `source` to reach the host `target`. `port` has the form `6881/tcp`."""

    source: str
    target: str
    address: str
    port: str


class Advertised(NamedTuple):
    """The values of `--advertise`: networks to choose from, and addresses by host name."""

    networks: tuple[IPv4Network | IPv6Network, ...]
    by_host: dict[str, str]


def parse_advertised(texts: Sequence[str], hosts: Collection[str]) -> Advertised:
    """Parse each `CIDR` or `HOST=IP`. Raises InvalidRequestError."""
    networks, by_host = [], {}
    for text in texts:
        host, _, address = text.rpartition("@")[2].rpartition("=")
        if host and host not in hosts:
            raise InvalidRequestError(f"invalid --advertise {text!r}: the hosts are {', '.join(hosts)}")
        try:
            if host:
                by_host[host] = str(ip_address(address))
            else:
                networks.append(ip_network(address, strict=False))
        except ValueError as error:
            raise InvalidRequestError(
                f"invalid --advertise {text!r}: expected a network such as 10.0.0.0/24, or HOST=IP"
            ) from error
    return Advertised(tuple(networks), by_host)


def parse_public_addresses(texts: Sequence[str], hosts: Sequence[SshDestination]) -> dict[SshDestination, list[str]]:
    """Return the addresses that each `HOST=IP` gives to a host. Raises InvalidRequestError."""
    by_host: dict[SshDestination, list[str]] = {}
    for text in texts:
        name, _, written = text.rpartition("=")
        if not name or (address := host_address(written)) is None:
            raise InvalidRequestError(
                f"invalid --public-address {text!r}: expected HOST=IP, with an address at which clients reach that host"
            )
        named = [host for host in hosts if name in {host.host, str(host), str(host).rpartition("@")[2]}]
        if len(named) != 1:
            raise InvalidRequestError(
                f"invalid --public-address {text!r}: HOST must be exactly one of {', '.join(map(str, hosts))}"
            )
        if address not in by_host.setdefault(named[0], []):
            by_host[named[0]].append(address)
    return by_host


def candidate_addresses(
    host: str, interfaces: Sequence[str], ssh_address: str, wanted: Advertised, peers: Sequence[str]
) -> list[str]:
    """Return the addresses to try, the best first. Raises InvalidRequestError.

    `peers` has the address of each other host, empty for a new one. An address in a peer's network is best; next are
    private ones, unless no other host can test them, and then the one that SSH reached.
    """
    if host in wanted.by_host:
        return [wanted.by_host[host]]
    own = [ip_interface(one).ip for one in interfaces]
    allowed = [one for one in own if not wanted.networks or any(one in network for network in wanted.networks)]
    if not allowed:
        raise InvalidRequestError(
            f"{host} has no address to advertise; it has: {', '.join(interfaces) or 'none'}",
            hint=f"name one with --advertise {host}=IP",
        )
    known = [ip_address(peer) for peer in peers if peer]
    near = {one.ip for one in map(ip_interface, interfaces) if any(peer in one.network for peer in known)}
    allowed.sort(key=lambda one: (one not in near, one.version, one.is_global and bool(peers), str(one) != ssh_address))
    return list(map(str, allowed))


def choose_addresses(
    candidates: Mapping[str, Sequence[str]],
    failed: Sequence[Probe],
    firewalls: Mapping[str, Sequence[Firewall] | None],
) -> dict[str, str]:
    """Return each host's best address without a failed probe. Raises NotAvailableError if a host has none."""

    def best(host: str) -> str:
        return min(candidates[host], key=[one.address for one in failed if one.target == host].count)

    chosen = {host: best(host) for host in candidates}
    blocked: dict[tuple[str, str], list[str]] = {}
    for one in failed:
        if one.address == chosen[one.target]:
            blocked.setdefault((one.source, one.target), []).append(one.port)
    if not blocked:
        return chosen

    problems = []
    for (source, target), ports in blocked.items():
        advice = opening_advice(firewalls.get(target), chosen[target], ports, chosen[source])
        message = f"{source} ({chosen[source]}) cannot reach {target} ({chosen[target]}) on {', '.join(ports)}"
        problems += [Problem(message=message), Problem(message=f"  fix on {target}: {advice}")]
    raise NotAvailableError(
        "ports between the hosts are blocked",
        problems=tuple(problems),
        hint="open them, or choose other addresses with --advertise; then repeat the command. Clients also need ports "
        "80 and 443. Hosts behind NAT need a VPN, such as Tailscale or WireGuard, on every host; name its network, as "
        "in `--advertise 100.64.0.0/10`",
    )
