"""Read this host's filter rules from the kernel."""

from collections.abc import Mapping
from ipaddress import IPv4Network
from typing import Any, Final

import msgspec
import trio

from node.network.firewall.detection import active_firewalls
from node.network.firewall.nftables import translate_rules
from node.network.host_commands import run_command
from node.network.iptables.commands import Kernel
from node.network.iptables.port_access import ANY_INTERFACE, HostFilter, InputChain, filter_program
from orca.errors import RuntimeUnavailableError
from orca.model.network.firewall import Firewall

_CONTAINER_INTERFACES: Final = ("br-", "docker", "orca", "veth")


class _Route(msgspec.Struct, frozen=True):
    """A line of `ip -json route`."""

    dst: str
    dev: str = "lo"


def without_rules(name: str) -> HostFilter:
    """Return the stand-in for a host whose rules are unknown. It lets everyone in."""
    return HostFilter(name=name, listing="", interfaces=(ANY_INTERFACE,))


async def read_filter(name: str, version: int, cluster_range: IPv4Network | None = None) -> HostFilter:
    """Return the rules for one IP version. Raises RuntimeUnavailableError."""
    if version == 6 and not await trio.Path("/proc/net/if_inet6").exists():
        return HostFilter(name=name, listing="", interfaces=())
    if Kernel.unsupported_reason():
        return without_rules(name)

    output = await run_command(["ip", f"-{version}", "-json", "route"])
    routes = msgspec.json.decode(output, type=list[_Route])
    routes.sort(key=lambda route: route.dst != "default")

    interfaces: list[str] = []
    networks = [str(cluster_range)] if cluster_range and version == 4 else []
    uplinks = {route.dev for route in routes if route.dst == "default"}
    for route in routes:
        if route.dev.startswith(_CONTAINER_INTERFACES) and route.dev not in uplinks:
            networks.append(route.dst)
        elif route.dev not in (*interfaces, "lo"):
            interfaces.append(route.dev)

    # Orca's own rules grow with the cluster, and do not concern clients.
    output = await run_command([filter_program(version), "--wait", "-S"])
    listing = "\n".join(line for line in output.splitlines() if not line.startswith(("-A ORCA-", "-N ")))
    return HostFilter(
        name=name,
        listing=listing,
        interfaces=tuple(interfaces),
        container_networks=tuple(networks),
        native_chains=await _native_chains(version),
    )


async def read_firewalls() -> tuple[Firewall, ...] | None:
    """Return the firewalls that filter this host's incoming packets; None if the rules cannot be read."""
    if Kernel.unsupported_reason():
        return None
    firewalls: list[Firewall] = []
    for version in (4, 6):
        try:
            firewalls += active_firewalls(await read_filter("", version), version)
        except RuntimeUnavailableError, ValueError:
            if version == 4:  # many hosts have no ip6tables
                return None
    return tuple(firewalls)


def is_native_input(chain: Mapping[str, Any]) -> bool:
    """Return whether incoming IP packets enter a chain of nftables that iptables does not list."""
    if chain.get("hook") != "input":
        return False
    return chain["family"] == "inet" or (chain["family"] in {"ip", "ip6"} and chain["name"] != "INPUT")


async def _native_chains(version: int) -> tuple[InputChain, ...]:
    """Return the input chains of nftables that iptables does not list."""
    found = []
    for item in await list_nft("list", "chains"):
        chain = item.get("chain", {})
        if not is_native_input(chain) or chain["family"] == ("ip6" if version == 4 else "ip"):
            continue

        # A set of banned addresses can be huge, so only the sets of ports are read.
        table = (chain["family"], chain["table"])
        items = await list_nft("--terse", "list", "table", *table)
        port_sets = {}
        for declaration in items:
            for kind, named in declaration.items():
                if named.get("type") == "inet_service":
                    for listed in await list_nft("list", kind, *table, named["name"]):
                        port_sets[f"@{named['name']}"] = listed[kind].get("elem", [])

        rules = translate_rules(items, port_sets)
        found.append(InputChain(" ".join(table), chain["name"], chain.get("policy") == "drop", rules))
    return tuple(found)


async def list_nft(*arguments: str) -> list[Any]:
    """Return the objects that `nft` lists; none on a host without that program."""
    try:
        output = await run_command(["nft", "--json", *arguments])
        document = msgspec.json.decode(output[output.find("{") : output.rfind("}") + 1])  # without its warnings
    except RuntimeUnavailableError, msgspec.DecodeError:
        return []
    return [item for item in document["nftables"] if "metainfo" not in item]
