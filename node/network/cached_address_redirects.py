"""Keep container addresses valid that clients cached before names resolved to service addresses.

When such a replica stops, each of those clients gets a rule in its own network namespace that redirects the replica's
address to the service address. The rule ends with the client, as its cache does. It covers only the ports that the
replica listened on, because Docker gives the address to the next container.
"""

import re
from collections.abc import Sequence
from ipaddress import IPv4Address
from typing import Final

from node.network.forwarding_table import Container
from node.network.host_commands import run_command

_LISTENING: Final = {"tcp": "0A", "udp": "07"}
"""The state of a server's socket in /proc/net."""


async def redirect(client: Container, replica: Container, service: IPv4Address) -> None:
    """Send new connections from `client` to `replica` to `service` instead. Raises RuntimeUnavailableError."""
    addresses = [address for bridge, address in replica.addresses.items() if bridge in client.addresses]
    rules = []
    for protocol, state in _LISTENING.items():
        # The pattern also matches the IPv6 table, if there is one: its sockets accept IPv4 too.
        sockets = await _run_in(replica, ["sh", "-c", f"cat /proc/net/{protocol}*"])
        ports = sorted({int(port, 16) for port in re.findall(rf":([0-9A-F]{{4}}) 0+:0000 {state} ", sockets)})
        rules += [
            f"-A OUTPUT -d {address} -p {protocol} --dport {port} -j DNAT --to-destination {service}\n"
            for address in addresses
            for port in ports
        ]
    # The source address was chosen for the shared network, but the packet now takes the default route.
    rules.append(f"-A POSTROUTING -d {service} -m conntrack --ctstate DNAT -j MASQUERADE\n")
    await _run_in(client, ["iptables-restore", "--wait", "--noflush"], f"*nat\n{''.join(rules)}COMMIT\n")


async def _run_in(container: Container, command: Sequence[str], text: str = "") -> str:
    return await run_command(["nsenter", f"--net={container.attachments[0].namespace}", *command], text)
