"""Translate the output of `nft --json` into the terms of iptables. No I/O.

A match without a translation keeps an option that nothing knows, so it counts as undecided.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from node.network.iptables.port_access import Condition, Rule

_OPTIONS: Final = {
    "tcp dport": "--dports",
    "udp dport": "--dports",
    "th dport": "--dports",
    "ip saddr": "-s",
    "ip6 saddr": "-s",
    "ip protocol": "-p",
    "ip6 nexthdr": "-p",
    "meta l4proto": "-p",
    "meta iif": "-i",
    "meta iifname": "-i",
    "ct state": "--ctstate",
}
_OTHER_PROTOCOLS: Final = frozenset({"icmp", "icmpv6", "sctp"})


def translate_rules(items: Sequence[Any], port_sets: Mapping[str, Any]) -> dict[str, list[Rule]]:
    """Return the rules among the `items` of one table, by chain. `port_sets` has the elements of each `@name`."""
    chains: dict[str, list[Rule]] = {}
    for item in items:
        if rule := item.get("rule"):
            chains.setdefault(rule["chain"], []).extend(_rules(rule["expr"], port_sets))
    return chains


def _rules(statements: Sequence[Any], port_sets: Mapping[str, Any]) -> Iterator[Rule]:
    """Yield one rule for each verdict of `statements`. A verdict map has several."""
    conditions: list[Condition] = []
    for statement in statements:
        match statement:
            case {"match": {"left": dict() as left, "op": "==" | "!=" | "in" as operator, "right": right}}:
                if (protocol := left.get("payload", {}).get("protocol")) in {"tcp", "udp"}:
                    conditions.append(Condition("-p", protocol, is_negated=False))
                conditions.append(_condition(left, _elements(right, port_sets), is_negated=operator == "!="))
            case {"match": _} | {"xt": _} | {"limit": {"inv": True}} | {"meter": _} | {"set": _} | {"ct count": _}:
                conditions.append(Condition("unknown", "", is_negated=False))
            case {"vmap": {"key": left, "data": entries}}:
                for entry in _elements(entries, port_sets):
                    if isinstance(entry, list):
                        key = _condition(left, entry[:1], is_negated=False)
                        yield from _with_verdict((*conditions, key), entry[1])
            case _:
                yield from _with_verdict(tuple(conditions), statement)


def _with_verdict(conditions: tuple[Condition, ...], statement: Any) -> Iterator[Rule]:
    for verb, argument in statement.items():
        if verb in {"accept", "drop", "reject", "return"}:
            yield Rule(conditions, verb.upper(), is_goto=False)
        elif verb in {"jump", "goto"}:
            yield Rule(conditions, argument["target"], is_goto=verb == "goto")


def _condition(left: Any, elements: Sequence[Any], *, is_negated: bool) -> Condition:
    match left:
        case {"payload": {"protocol": protocol}} if protocol in _OTHER_PROTOCOLS:
            return Condition("-p", protocol, is_negated=False)
        case {"payload": {"protocol": protocol, "field": field}}:
            subject = f"{protocol} {field}"
        case {"meta": {"key": key}}:
            subject = f"meta {key}"
        case {"ct": {"key": key}}:
            subject = f"ct {key}"
        case _:
            subject = ""

    option = _OPTIONS.get(subject, "unknown")
    value = ",".join(map(_text, elements))
    return Condition(option, value.upper() if option == "--ctstate" else value, is_negated)


def _elements(value: Any, port_sets: Mapping[str, Any]) -> list[Any]:
    if isinstance(value, str):
        value = port_sets.get(value, value)
    elif isinstance(value, dict):
        value = value.get("set", value)
    return value if isinstance(value, list) else [value]


def _text(element: Any) -> str:
    match element:
        case {"range": [first, last]}:
            return f"{first}:{last}"
        case {"elem": {"val": value}}:
            return _text(value)
        case _:
            return str(element).replace("*", "+")
