"""The programs that manage a host's firewall, and the commands that open a port in each. No I/O."""

from collections.abc import Sequence

import msgspec


class Firewall(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Filters a host's incoming packets of one IP version.

    `program` is `ufw`, `firewalld`, `nft`, `iptables` or `ip6tables`. For `nft`, `chain` has the table and the chain.
    """

    program: str
    version: int = 4
    chain: str = ""

    @property
    def forgets_rules(self) -> bool:
        """Whether a rule that `allow` adds ends with the next reboot."""
        return self.program not in {"ufw", "firewalld"}

    def allow(self, port: int | str, protocol: str = "tcp", source: str = "") -> str:
        """Return the command that opens a port to `source`, or else to everyone."""
        if self.program == "ufw":
            if source:
                return f"ufw allow from {source} to any port {port} proto {protocol}"
            return f"ufw allow {port}/{protocol}"

        if self.program == "firewalld":
            rule = f"rule family=ipv{self.version} source address={source} port port={port} protocol={protocol} accept"
            option = f"--add-rich-rule='{rule}'" if source else f"--add-port={port}/{protocol}"
            # Without a reload, which would drop the rules that are not permanent.
            return f"firewall-cmd {option} && firewall-cmd --permanent {option}"

        if self.program == "nft":
            sender = source and f" {'ip' if self.version == 4 else 'ip6'} saddr {source}"
            return f"nft insert rule {self.chain} {protocol} dport {port}{sender} accept"
        return f"{self.program} -I INPUT -p {protocol} --dport {port}{source and f' -s {source}'} -j ACCEPT"


def opening_advice(firewalls: Sequence[Firewall] | None, address: str, ports: Sequence[str], source: str = "") -> str:
    """Return how to open `ports`, such as `6881/tcp`, at a host's `address`. `firewalls` is None if unknown."""
    in_use = [firewall for firewall in firewalls or () if firewall.version == (6 if ":" in address else 4)]
    if firewalls is None:
        return f"allow {', '.join(ports)} in the firewalls of the host and its provider"
    if not in_use:
        return f"allow {', '.join(ports)} in the provider's firewall; the host itself filters nothing"

    commands = []
    for firewall in in_use:
        for port in ports:
            number, protocol = port.split("/")
            commands.append(f"`{firewall.allow(number, protocol, source)}`")
    permanent = ", and make that permanent" if any(firewall.forgets_rules for firewall in in_use) else ""
    return f"{', '.join(commands)}{permanent}; also check the provider's firewall"
