"""Copy a host's input rules to a place where they judge the packets for some ports before Docker forwards them. No I/O.

There a packet still has the host's address and port, so the rules decide just as they would for a program on the host,
whatever they match on. Only `REJECT` is not allowed there, so a client that the firewall would refuse gets no answer.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Any, Final

from orca.model.spec.service import PortSpec

type Document = list[dict[str, Any]]
"""The objects of `nft --json`."""

NFT_PRIORITY: Final = -105
"""After connections are looked up, and before Docker translates them."""
_TARGET: Final = re.compile(
    r'(?P<matches>(?:"(?:\\.|[^"\\])*"|[^"])*?)(?: |^)(?P<verb>-[jg]) (?P<target>\S+)(?P<rest>.*)'
)
_BLOCKING: Final = frozenset({"DROP", "REJECT", "NFQUEUE"})


def iptables_mirror(listing: str, ports: Sequence[PortSpec], entry: str) -> dict[str, list[str]]:
    """Return the chains for the mangle table, from the output of `iptables -S`; none if INPUT admits everyone.

    Packets enter at `entry`, and the other chains have that name with a number.
    """
    rules: dict[str, list[str]] = {"INPUT": []}
    for line in listing.splitlines():
        action, _, rest = line.partition(" ")
        chain, _, rule = rest.partition(" ")
        if action == "-N":
            rules[chain] = []
        elif action == "-A" and chain in rules:
            rules[chain].append(rule)

    policy = f"{entry}-P"
    has_blocking = "-P INPUT DROP" in listing.splitlines()
    chains = {policy: [f"-j {entry}-0", *["-j DROP"] * has_blocking]}
    reached = ["INPUT"]
    for number, chain in enumerate(reached):  # the list grows as rules lead to other chains
        copied = chains[f"{entry}-{number}"] = []
        for rule in rules[chain]:
            found = _TARGET.fullmatch(rule)
            target = "" if found is None else found["target"]
            has_blocking |= target in _BLOCKING
            if found is None or (target not in rules and target != "REJECT"):
                copied.append(rule)
            elif target == "REJECT":
                copied.append(f"{found['matches']} -j DROP".strip())
            elif not target.startswith("ORCA-"):  # those guard the node's own addresses
                reached += [target] * (target not in reached)
                copied.append(f"{found['matches']} {found['verb']} {entry}-{reached.index(target)}".strip())

    if not (ports and has_blocking):
        return {}
    return {entry: [f"{match} -j {policy}" for match in _iptables_matches(ports)], **chains}


def closed_to_all(ports: Sequence[PortSpec], entry: str) -> dict[str, list[str]]:
    """Return the chain for the mangle table of a host whose rules cannot be copied."""
    return {entry: [f"{match} -j DROP" for match in _iptables_matches(ports)]} if ports else {}


def _iptables_matches(ports: Sequence[PortSpec]) -> Iterator[str]:
    for port in ports:
        address = port.host_ip.strip("[]")
        destination = "-m addrtype --dst-type LOCAL" if address in {"0.0.0.0", "::"} else f"-d {address}"  # noqa: S104
        yield f"! -i lo {destination} -p {port.protocol.value} --dport {port.host_port} -m conntrack --ctstate NEW"


def nft_mirror(table: Document, inputs: Sequence[str], ports: Sequence[PortSpec], name: str) -> Document:
    """Return the commands that create the table `name`, in which the chains `inputs` of `table` hook in earlier."""
    family = next(item["table"]["family"] for item in table if "table" in item)
    place = {"family": family, "table": name}
    hooked = {item["chain"]["name"] for item in table if "hook" in item.get("chain", {})}
    declared: Document = [{"table": {"family": family, "name": name}}]
    rules: Document = []

    for item in table:
        ((kind, original),) = item.items()
        chain = original.get("name" if kind == "chain" else "chain")
        if kind in {"table", "flowtable"} or (chain in hooked and chain not in inputs):
            continue
        copy = {key: _without_reject(value) for key, value in original.items() if key != "handle"} | place
        if kind == "chain" and chain in inputs:
            copy |= {"hook": "prerouting", "prio": NFT_PRIORITY, "policy": "accept", "name": f"{chain}-ports"}
            declared += [{"chain": copy}, {"chain": place | {"name": chain}}]
            rules += _nft_entry(place | {"chain": copy["name"]}, chain, original.get("policy", "accept"), ports)
        else:
            (rules if kind == "rule" else declared).append({kind: copy})

    # A map of verdicts names chains, so those come first.
    declared.sort(key=lambda item: ("table" not in item, "chain" not in item))
    return [{"add": item} for item in (*declared, *rules)]


def _nft_entry(place: dict[str, str], chain: str, policy: str, ports: Sequence[PortSpec]) -> Iterator[dict[str, Any]]:
    """Yield the rules that send new connections for `ports` to `chain`, and apply its policy to those that return."""
    for port in ports:
        matches = [
            _match({"meta": {"key": "iifname"}}, "lo", "!="),
            _match({"payload": {"protocol": port.protocol.value, "field": "dport"}}, port.host_port),
            _match({"fib": {"result": "type", "flags": ["daddr"]}}, "local"),
            _match({"ct": {"key": "state"}}, "new", "in"),
        ]
        for verdict in ({"jump": {"target": chain}}, {policy: None}):
            yield {"rule": place | {"expr": [*matches, verdict]}}


def _match(left: dict[str, Any], right: object, operator: str = "==") -> dict[str, Any]:
    return {"match": {"op": operator, "left": left, "right": right}}


def _without_reject(value: Any) -> Any:
    if not isinstance(value, list):
        return value
    return [
        {"drop": None} if isinstance(statement, dict) and "reject" in statement else statement for statement in value
    ]
