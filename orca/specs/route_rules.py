"""Request limits, authentication and headers, set in `[service.ingress]` or on a single route.

A route inherits the ingress settings and overrides those that it sets. `false` turns an inherited setting off.
"""

import ipaddress
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from orca.model.ids import ServiceName
from orca.model.spec.route_rules import AskSpec, RateSpec, RouteRules
from orca.model.spec.service import ServiceSpec
from orca.model.units import parse_duration_s
from orca.specs.error_collector import Fault, invalid, shown, too_long, too_many
from orca.specs.reader_types import Context
from orca.specs.secret_files import secret_or_file
from orca.specs.typed_cursor import Item, Section

RULE_KEYS: Final = (
    *("timeout", "body_max", "allow", "deny", "rate", "total_rate", "client_max", "users", "forward_auth"),
    *("request_headers", "response_headers", "security_headers", "compress", "sticky", "hold"),
)
STICKY_COOKIE: Final = "orca"
FIELD_NAME: Final = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]{1,64}")
HTTP_URL: Final = re.compile(r"https?://[A-Za-z0-9.\-_\[\]:]{1,260}(?:/[A-Za-z0-9\-._~!$&'()*+,;=:@%/?]{0,1023})?")
_RATE: Final = re.compile(r"([0-9]{1,9})/([0-9.]*[a-z]+)")
_RATE_ALLOWED: Final = '"10/s", "300/m" or { requests = 300, per = "1m", burst = 50 }'
_USERS_ALLOWED: Final = '"${secrets.users}" or the path of a file created with `htpasswd -B`'
_RESERVED_HEADERS: Final = frozenset(
    {
        *("connection", "content-length", "expect", "host", "keep-alive", "proxy-connection", "te", "trailer"),
        *("transfer-encoding", "upgrade", "x-request-id"),
    }
)
"""Headers that control message framing or are managed by the proxy."""
_ENTRIES_MAX: Final = 1_000
_HEADER_CHARACTERS_MAX: Final = 8_192
_KNOWN_METHODS: Final = frozenset(
    {
        *("ACL", "BASELINE-CONTROL", "BIND", "CHECKIN", "CHECKOUT", "COPY", "DELETE", "GET", "HEAD", "LABEL", "LINK"),
        *("LOCK", "MERGE", "MKACTIVITY", "MKCALENDAR", "MKCOL", "MKREDIRECTREF", "MKWORKSPACE", "MOVE", "OPTIONS"),
        *("ORDERPATCH", "PATCH", "POST", "PROPFIND", "PROPPATCH", "PURGE", "PUT", "QUERY", "REBIND", "REPORT"),
        *("SEARCH", "UNBIND", "UNCHECKOUT", "UNLINK", "UNLOCK", "UPDATE", "UPDATEREDIRECTREF", "VERSION-CONTROL"),
    }
)
"""The methods of HTTP and its extensions that the proxy forwards."""


def read_rules(
    table: Section, origins: dict[str, Item], path: str, base: RouteRules, service: ServiceName, context: Context
) -> RouteRules:
    """Read the rules in `table` on top of `base`. `path` is their location in the spec."""

    def users(item: Item) -> str | None:
        return secret_or_file(item, f"{service}-users", _USERS_ALLOWED, context)

    readers: Mapping[str, tuple[str, Callable[[Item], Any]]] = {
        "timeout": ("timeout_s", Item.duration),
        "body_max": ("body_bytes_max", Item.size),
        "allow": ("allow", Item.strings_or_one),
        "deny": ("deny", Item.strings_or_one),
        "rate": ("rate", _rate),
        "total_rate": ("total_rate", _rate),
        "client_max": ("client_max", Item.integer),
        "users": ("users", users),
        "forward_auth": ("ask", _forward_auth),
        "request_headers": ("request_headers", _headers),
        "response_headers": ("response_headers", _headers),
        "security_headers": ("security_headers", Item.boolean),
        "compress": ("compress", Item.boolean),
        "sticky": ("sticky", _sticky),
    }
    found = {field: getattr(base, field) for field, _ in readers.values()}
    nothing = RouteRules()
    for key, (field, read) in readers.items():
        item = table.get(key)
        if item is None:
            continue
        origins[f"{path}.{field}"] = item
        if item.is_false:
            found[field] = getattr(nothing, field)
        elif (value := read(item)) is not None:
            found[field] = value
    if (item := table.get("hold")) is not None:
        origins[f"{path}.hold"] = item
    return RouteRules(**found, hold=base.hold if item is None else _hold(item))


def _hold(item: Item) -> tuple[str, ...] | None:
    """Read a list of methods, `false` for none, or `true` for the default ones."""
    if item.is_true:
        return None
    return () if item.is_false else tuple(dict.fromkeys(name.upper() for name in item.strings_or_one()))


def _rate(item: Item) -> RateSpec | None:
    if item.is_table:
        table = Section(item, ("requests", "per", "burst"))
        requests = table.read("requests", Item.integer, None)
        if requests is None:
            item.refuse("the rate has no requests value", _RATE_ALLOWED)
            return None
        return RateSpec(
            requests=requests,
            per_s=table.read("per", Item.duration, 1.0),
            burst=table.read("burst", Item.integer, 0),
        )
    text = item.text()
    match = None if text is None else _RATE.fullmatch(text.strip())
    if match is None:
        if text is not None:
            item.refuse(f"invalid rate {shown(text)}", _RATE_ALLOWED)
        return None
    number, unit = match.groups()
    try:
        return RateSpec(requests=int(number), per_s=parse_duration_s(unit if unit[0].isdigit() else f"1{unit}"))
    except ValueError:
        item.refuse(f"invalid rate {shown(text)}", _RATE_ALLOWED)
        return None


def _forward_auth(item: Item) -> AskSpec | None:
    if not item.is_table:
        url = item.filled_text()
        return None if url is None else AskSpec(url=url)
    table = Section(item, ("url", "headers"))
    url = table.read("url", Item.filled_text, None)
    if url is None:
        if not table.has("url"):
            item.refuse(
                "the URL of the authentication service is missing",
                '"http://auth.internal:9091/verify", or { url = …, headers = […] }',
            )
        return None
    return AskSpec(url=url, headers=tuple(name.lower() for name in table.read("headers", Item.strings, ())))


def _headers(item: Item) -> dict[str, str]:
    """Read `{ Name = "value" }`. `false` or an empty value removes the header."""
    found = {name: "" if entry.literal_boolean is False else entry.text() for name, entry in item.entries()}
    return {name: value for name, value in found.items() if value is not None}


def _sticky(item: Item) -> str | None:
    return STICKY_COOKIE if item.is_true else item.filled_text()


def find_rule_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Validate the rules of the ingress and of each route."""
    yield from _rules("ingress.rules", spec.ingress.rules)
    for index, route in enumerate(spec.routes):
        if route.rules is not None:
            yield from _rules(f"routes[{index}].rules", route.rules)


def _rules(path: str, rules: RouteRules) -> Iterator[Fault]:
    if rules.timeout_s is not None and not 0.01 <= rules.timeout_s <= 86_400:
        yield Fault(f"{path}.timeout_s", f"{rules.timeout_s:g} s is out of range", "10ms to 24h")
    if rules.body_bytes_max is not None and rules.body_bytes_max < 0:
        yield Fault(f"{path}.body_bytes_max", "the body size limit cannot be negative", "0 or more")
    if rules.client_max is not None and not 1 <= rules.client_max <= 1_000_000:
        yield Fault(f"{path}.client_max", f"{rules.client_max} is out of range", "1 to 1000000")
    for field, networks in (("allow", rules.allow), ("deny", rules.deny)):
        yield from _networks(f"{path}.{field}", networks)
    for field, rate in (("rate", rules.rate), ("total_rate", rules.total_rate)):
        yield from () if rate is None else _rate_faults(f"{path}.{field}", rate)
    for field, names in (("request_headers", rules.request_headers), ("response_headers", rules.response_headers)):
        for name, value in names.items():
            yield from header_faults(f"{path}.{field}", name, value)
    if rules.ask is not None:
        if HTTP_URL.fullmatch(rules.ask.url) is None:
            yield long_url_fault(f"{path}.ask", rules.ask.url) or Fault(
                f"{path}.ask", f"invalid authentication URL {shown(rules.ask.url)}", "http://host:port/path, or https"
            )
        for name in rules.ask.headers:
            yield from header_faults(f"{path}.ask", name, "")
    if rules.sticky is not None and FIELD_NAME.fullmatch(rules.sticky) is None:
        yield invalid(f"{path}.sticky", "cookie name", rules.sticky, "true, or a name like 'shop'", 64)
    yield from _hold_faults(f"{path}.hold", rules.hold or ())


def long_url_fault(path: str, url: str) -> Fault | None:
    """Return the fault of a URL that `HTTP_URL` rejects for the length of its path; None for any other."""
    _, slash, rest = url.partition("://")[2].partition("/")
    return too_long(path, "path of the URL", slash + rest, 1024) if len(slash + rest) > 1024 else None


def _hold_faults(path: str, methods: tuple[str, ...]) -> Iterator[Fault]:
    """Accept only known methods. A misspelt one would match no request, and so turn holding off unnoticed."""
    if len(methods) > len(_KNOWN_METHODS):
        yield too_many(path, "methods", len(methods), len(_KNOWN_METHODS))
        return
    for method in methods:
        if method not in _KNOWN_METHODS:
            message = f"unknown method {shown(method)}"
            yield Fault(path, message, "a list of HTTP or WebDAV methods such as POST, PUT, PATCH and DELETE, or false")


def _networks(path: str, networks: tuple[str, ...]) -> Iterator[Fault]:
    if len(networks) > _ENTRIES_MAX:
        yield too_many(path, "addresses and ranges", len(networks), _ENTRIES_MAX)
        return
    for network in networks:
        try:
            ipaddress.ip_network(network)
        except ValueError as problem:
            yield Fault(path, f"{shown(network)}: {problem}", 'an IP address, or a network like "10.0.0.0/8"')


def _rate_faults(path: str, rate: RateSpec) -> Iterator[Fault]:
    if not (1 <= rate.requests <= 10**9 and 0.001 <= rate.per_s <= 86_400 and 0 <= rate.burst <= 10**9):
        yield Fault(path, "the rate is out of range", "1 or more requests per 1ms to 24h")


def header_faults(path: str, name: str, value: str) -> Iterator[Fault]:
    """Validate a header: the name must be valid and not reserved, and the value must be one line of ASCII."""
    if FIELD_NAME.fullmatch(name) is None:
        yield invalid(path, "header name", name, "letters, digits and '-'", 64)
    elif name.lower() in _RESERVED_HEADERS:
        yield Fault(path, f"header {shown(name)} is managed by the proxy", "another header")
    if len(value) > _HEADER_CHARACTERS_MAX:
        yield too_long(path, f"value of header {shown(name)}", value, _HEADER_CHARACTERS_MAX)
    elif not value.isascii() or not (value.isprintable() and value == value.strip()):
        yield Fault(path, f"invalid value for header {shown(name)}", "one line of printable ASCII")
