"""Restrict the VXLAN port to peers. VXLAN has no authentication: whoever reaches the port can send as any container.

The rules are in the mangle table, where no ACCEPT of Docker's precedes them. They only drop, so the administrator's
firewall still applies.
"""

from typing import Final

from consensus.state.records.nodes import TunnelEndpoint
from node.network.host_commands import run_command, succeeds
from node.network.iptables.listings import RuleListings
from node.network.tunnel.peer_planning import PeerPlan

_HOOKS: Final = {"PREROUTING": "SRC", "INPUT": "IN", "FORWARD": "FWD"}


class VxlanFirewall:
    """The chains of the node with `port_offset`."""

    def __init__(self, port_offset: int) -> None:
        self._chains = {hook: f"ORCA-VXLAN-{part}-{port_offset}" for hook, part in _HOOKS.items()}
        self._written: tuple[dict[str, list[str]], list[str]] | None = None
        """The last rules, and how iptables listed them."""
        self._listings = RuleListings()

    async def admit(self, own: TunnelEndpoint, local: str | None, plan: PeerPlan) -> None:
        """Write the rules unless they are in place. `local` is the only address to receive on, if there is one.

        Raises RuntimeUnavailableError.
        """
        program = "ip6tables" if ":" in own.host else "iptables"
        rules, listed = _rules(own.port, local, plan), await self._list(program)
        if self._written == (rules, listed):
            return
        lines = [f":{chain} - [0:0]" for chain in self._chains.values()]
        for hook, chain in self._chains.items():
            lines += [f"-A {chain} {rule}" for rule in rules[hook]]
            if f"-A {hook} -p udp -j {chain}" not in listed:
                lines.append(f"-I {hook} -p udp -j {chain}")
        await run_command([f"{program}-restore", "--wait", "--noflush"], "\n".join(("*mangle", *lines, "COMMIT\n")))
        listed = await self._list(program)
        # A reload between the write and the listing must not become the expected state.
        is_complete = len(listed) == sum(len(one) + 1 for one in rules.values())
        self._written = (rules, listed) if is_complete else None

    async def remove(self) -> None:
        """Remove the chains, if they exist."""
        for program in ("iptables", "ip6tables"):
            for hook, chain in self._chains.items():
                command = [program, "--wait", "-t", "mangle"]
                if await succeeds([*command, "-F", chain]):
                    await succeeds([*command, "-D", hook, "-p", "udp", "-j", chain])
                    await succeeds([*command, "-X", chain])

    async def _list(self, program: str) -> list[str]:
        listing = await self._listings.read([program, "--wait", "-t", "mangle", "-S"])
        chains = set(self._chains.values())
        return [line for line in listing.splitlines() if line.startswith("-A ") and chains.intersection(line.split())]


def _rules(port: int, local: str | None, plan: PeerPlan) -> dict[str, list[str]]:
    ports = [port, *(one.port for one in plan.endpoints)]
    destination = f" -d {local}" if local else ""
    return {
        # A container on this host could otherwise use a peer's address as its source.
        "PREROUTING": [f"-p udp --dport {port} -m rpfilter --invert -j DROP"],
        "INPUT": [
            f"-p udp ! --dport {port} -j RETURN",
            *(f"-s {peer.endpoint.host}{destination} -j RETURN" for peer in plan.peers),
            "-j DROP",
        ],
        # Docker masquerades a container's packets to this host's address, which peers accept.
        "FORWARD": [
            f"-p udp ! --dport {min(ports)}:{max(ports)} -j RETURN",
            *(f"-d {one.host} -p udp --dport {one.port} -j DROP" for one in plan.endpoints),
        ],
    }
