"""Read and validate a service's `domain`, `path`, `triggers` and `routes`."""

import re
from collections.abc import Iterator
from typing import Final

from orca.model.ids import ServiceName
from orca.model.spec.route_rules import RedirectSpec, RouteRules
from orca.model.spec.service import RouteSpec
from orca.specs.cron_schedule import CRON
from orca.specs.error_collector import Fault, invalid, shown
from orca.specs.event_trigger import EVENT
from orca.specs.reader_types import Context
from orca.specs.route_rules import HTTP_URL, RULE_KEYS, header_faults, long_url_fault, read_rules
from orca.specs.typed_cursor import Item, Section, suggestion

ROUTE_KEYS: Final = (
    *("domain", "path", "strip_path", "replace_path", "port", "methods", "headers", "redirect"),
    *RULE_KEYS,
)
_DOMAIN: Final = re.compile(
    r"(?=.{1,253}$)[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?(?:\.[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?)*"
)
_URL_PATH: Final = re.compile(r"/[A-Za-z0-9\-._~!$&'()*+,;=:@%/]{0,1023}")
_METHOD: Final = re.compile(r"[A-Z][A-Z_-]{0,31}")
_REDIRECT_ALLOWED: Final = '"https://example.com", or { to = "https://example.com/new", keep_path = false }'


def read_routes(
    section: Section, origins: dict[str, Item], base: RouteRules, service: ServiceName, context: Context
) -> tuple[RouteSpec, ...]:
    """Read all routes of a service. `base` holds the ingress rules, which routes inherit."""
    found: list[RouteSpec] = []

    def add(item: Item, route: RouteSpec) -> None:
        origins[f"routes[{len(found)}]"] = item
        found.append(route)

    domain = section.exclusive("domain", "domains")
    domains = [] if domain is None else [(item, text) for item in domain.items_or_one() if (text := _domain(item))]
    path = section.get("path")
    triggers = [] if (given := section.get("triggers")) is None else given.items()
    prefixes = [(item, prefix) for item in triggers if (prefix := _trigger(item)) is not None]
    if path is not None and (prefix := path.filled_text()) is not None:
        prefixes.insert(0, (path, clean_prefix(prefix)))
    if not prefixes and not triggers and path is None:
        for item, name in domains:
            add(item, RouteSpec(domain=name.lower()))
    section.item.spend(values=len(prefixes) * len(domains), steps=8 * len(prefixes) * len(domains))
    for place, prefix in prefixes:
        for item, name in domains:
            add(item if place is path else place, RouteSpec(domain=name.lower(), path=prefix))
        if not domains:
            add(place, RouteSpec(path=prefix))
    for item in [] if (given := section.get("routes")) is None else given.items():
        table = Section(item, ROUTE_KEYS)
        at = f"routes[{len(found)}]"
        for field in ("domain", "path", "port", "methods", "headers", "redirect"):
            if (entry := table.get(field)) is not None:
                origins[f"{at}.{field}"] = entry
        rules = read_rules(table, origins, f"{at}.rules", base, service, context) if table.has(*RULE_KEYS) else None
        add(item, _route(table, rules))
    return tuple(found)


def _domain(item: Item) -> str | None:
    """An unset variable must not leave a route that matches every domain."""
    return item.filled_text() if item.node.is_untyped else item.text()


def _route(table: Section, rules: RouteRules | None) -> RouteSpec:
    host = table.read("domain", Item.text, None)
    instead = table.exclusive("strip_path", "replace_path")
    new_path = table.read("replace_path", Item.filled_text, "")
    return RouteSpec(
        domain=None if host is None else host.lower(),
        path=clean_prefix(table.read("path", Item.filled_text, "/")),
        strip_path=table.read("strip_path", Item.boolean, False) or (instead is not None and bool(new_path)),
        new_path=clean_prefix(new_path) if new_path.strip("/") else "",
        port=table.read("port", Item.integer, None),
        methods=tuple(name.upper() for name in table.read("methods", Item.strings_or_one, ())),
        headers={name.lower(): value for name, value in table.read("headers", _conditions, {}).items()},
        redirect=table.read("redirect", _redirect, None),
        rules=rules,
    )


def _conditions(item: Item) -> dict[str, str]:
    """Read header conditions: `{ Name = "value" }`, or `true` for any value."""
    found = {name: "" if entry.literal_boolean else entry.filled_text() for name, entry in item.entries()}
    return {name: value for name, value in found.items() if value is not None}


def _redirect(item: Item) -> RedirectSpec | None:
    if not item.is_table:
        to = item.filled_text()
        return None if to is None else RedirectSpec(to=to.rstrip("/"))
    table = Section(item, ("to", "permanent", "keep_path"))
    to = table.read("to", Item.filled_text, None)
    if to is None:
        if not table.has("to"):
            item.refuse("the redirect has no target", _REDIRECT_ALLOWED)
        return None
    keeps_path = table.read("keep_path", Item.boolean, True)
    return RedirectSpec(
        to=to.rstrip("/") if keeps_path else to,
        is_permanent=table.read("permanent", Item.boolean, True),
        keeps_path=keeps_path,
    )


def clean_prefix(path: str) -> str:
    """Strip trailing slashes from a path prefix; they do not affect matching."""
    return path.rstrip("/") or ("/" if path else path)


def _trigger(item: Item) -> str | None:
    text = item.filled_text()
    if text is None:
        return None
    kind, mark, pattern = text.partition(":")
    if mark and kind in (CRON, EVENT):
        return None  # `orca.specs.cron_schedule` reads it
    if not mark or kind != "http":
        name = shown(f"{kind}:" if mark else text)
        message = f"trigger {name} is not supported{suggestion(kind, ('http', CRON, EVENT))}"
        item.refuse(message, '"http:/path", "http:/path/*", "cron:0 3 * * *" or "event:member.failed"')
        return None
    prefix = pattern.removesuffix("*")
    if not prefix.startswith("/") or "*" in prefix:
        item.refuse(f"invalid path pattern {shown(text)}", '"http:/path" or "http:/path/*"')
        return None
    return clean_prefix(prefix)


def find_route_faults(path: str, route: RouteSpec) -> Iterator[Fault]:
    """Validate a route, except for its port."""
    domain = route.domain
    if domain is not None and not _DOMAIN.fullmatch(domain.removeprefix("*.")):
        allowed = "a lowercase host name without scheme, port or path, such as example.com or *.example.com"
        yield invalid(f"{path}.domain", "domain", domain, allowed, 253)
    for field, prefix in (("path", route.path), ("new_path", route.new_path or "/")):
        segments = prefix.split("/")
        if not _URL_PATH.fullmatch(prefix) or "." in segments or ".." in segments or "//" in prefix:
            allowed = "a path such as /api, without '..', '//', a query or spaces"
            yield invalid(f"{path}.{field}", "path prefix", prefix, allowed, 1024)
    for method in route.methods:
        if not _METHOD.fullmatch(method) or method in ("CONNECT", "TRACE"):
            yield Fault(f"{path}.methods", f"method {shown(method)} is not supported", "GET, HEAD, POST, PUT, PATCH, …")
    for name, value in route.headers.items():
        yield from header_faults(f"{path}.headers", name, value)
    if route.redirect is not None and not HTTP_URL.fullmatch(route.redirect.to):
        fault = Fault(f"{path}.redirect", f"{shown(route.redirect.to)} is not an HTTP URL", _REDIRECT_ALLOWED)
        yield long_url_fault(f"{path}.redirect", route.redirect.to) or fault
