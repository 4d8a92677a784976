"""Suggest Orca's route labels for the routing rules in Traefik labels."""

import re
from collections.abc import Iterator, Mapping
from typing import Final

_RULE: Final = re.compile(r"traefik\.http\.routers\.([^.]+)\.rule", re.IGNORECASE)
_PORT: Final = re.compile(r"traefik\.http\.services\.([^.]+)\.loadbalancer\.server\.port", re.IGNORECASE)
_MATCHER: Final = re.compile(r"(!?)\s*([A-Za-z]{1,20})\(([^()]*)\)")
_ARGUMENT: Final = re.compile(r"[`\"]([^`\"]*)[`\"]")


def suggest_routes(labels: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the name of each router's rule label, with advice for it."""
    if labels.get("traefik.enable", "").lower() == "false":
        return
    ports = {found[1]: value for name, value in labels.items() if (found := _PORT.fullmatch(name))}
    for name, rule in labels.items():
        if (router := _RULE.fullmatch(name)) is None:
            continue
        prefix = f"traefik.http.routers.{router[1]}"
        advice = _labels_for(rule)
        if not advice:
            yield name, "Orca's ingress does not read Traefik labels; this rule needs `routes` in a service file"
            continue
        port = ports.get(labels.get(f"{prefix}.service", "")) or (next(iter(ports.values())) if len(ports) == 1 else "")
        text = f"Orca's ingress does not read Traefik labels; the equivalent labels are {advice}"
        if port:
            text += f", `orca.port: {port}` (with `expose: [{port}]`)"
        yield name, text + ("; its middlewares have no label" if f"{prefix}.middlewares" in labels else "")


def _labels_for(rule: str) -> str:
    """Return the labels for a rule of hosts and at most one path prefix; empty for any other rule."""
    found: dict[str, list[str]] = {"Host": [], "PathPrefix": []}
    for negation, matcher, arguments in _MATCHER.findall(rule):
        if negation or matcher not in found:
            return ""
        found[matcher] += _ARGUMENT.findall(arguments)
    hosts, paths = found["Host"], found["PathPrefix"]
    operators = re.sub(r"\s", "", _MATCHER.sub(lambda one: one[2][0], rule))
    if len(paths) > 1 or not re.fullmatch(r"H(\|\|H)*|P|(H|\(H(\|\|H)*\))&&P|P&&(H|\(H(\|\|H)*\))|\(H&&P\)", operators):
        return ""
    pairs = (("orca.domain", ",".join(hosts)), ("orca.path", "".join(paths)))
    return ", ".join(f"`{label}: {value}`" for label, value in pairs if value)
