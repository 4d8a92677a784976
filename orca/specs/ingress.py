"""The `[service.ingress]` table of a service file."""

from collections.abc import Iterator
from typing import Final

from orca.model.failover.unheld_calls import ALL_CALLS, parse_callee
from orca.model.ids import ServiceName
from orca.model.spec.ingress import Balance, CopyProtocol, HttpsMode, IngressSpec, RelayedPort, TlsSpec
from orca.model.spec.service import ServiceSpec
from orca.specs.error_collector import Fault, shown
from orca.specs.ports import read_port_range
from orca.specs.reader_types import Context
from orca.specs.route_rules import RULE_KEYS, header_faults, read_rules
from orca.specs.secret_files import secret_or_file
from orca.specs.typed_cursor import Item, Section
from orca.specs.value_checks import ENTRIES_MAX

_WORDS: Final = ("acme", "internal", "passthrough")
_PORT_ALLOWED: Final = '5432, or "6380:6379" to forward to a different replica port'
_ALLOWED: Final = (
    '"acme", "internal", "passthrough", or a certificate and key, each a file path or a secret such as '
    '"${secrets.web_key}"'
)
_KEYS: Final = (
    *("queue_timeout", "queue_max", "https", "tls", "tcp", "udp", "proxy_protocol", "protocol", "tunnel"),
    *("pages", "balance", "slow_start", "preview_header", "replica_requests_max", "breaker", "unheld_ports"),
    "unheld_calls",
)
_CALLEE_ALLOWED: Final = (
    'a host, an address or a range, with an optional port, such as "db.example.com:5432", "192.0.2.0/24" or '
    '"[2001:db8::1]:5432"'
)
PAGE_KINDS: Final = ("401", "403", "413", "429", "502", "503", "504", "maintenance")
PAGE_BYTES_MAX: Final = 16 * 1024


def read_ingress(item: Item | None, origins: dict[str, Item], service: ServiceName, context: Context) -> IngressSpec:
    """Read the ingress settings and the default route rules."""
    default = IngressSpec()
    if item is None:
        return default
    table = Section(item, (*_KEYS, *RULE_KEYS))
    for field, key in (
        ("queue_timeout_s", "queue_timeout"),
        ("queue_max", "queue_max"),
        ("tls", "tls"),
        ("pages", "pages"),
        ("slow_start_s", "slow_start"),
        ("copy_max", "replica_requests_max"),
        ("preview_header", "preview_header"),
        ("unheld_ports", "unheld_ports"),
        ("unheld_calls", "unheld_calls"),
    ):
        if (entry := table.get(key)) is not None:
            origins[f"ingress.{field}"] = entry
    entry = table.get("tls")
    word = None if entry is None else entry.node.value
    if entry is not None and word in _WORDS:
        origins["ingress.acme"] = origins["ingress.passes_tls"] = entry
    https = table.read("https", lambda value: value.choice({mode.value: mode for mode in HttpsMode}), None)
    return IngressSpec(
        queue_timeout_s=table.read("queue_timeout", Item.duration, default.queue_timeout_s),
        queue_max=table.read("queue_max", Item.integer, default.queue_max),
        https=https or default.https,
        declines_redirect=https is HttpsMode.BOTH,
        tls=None if word in _WORDS else table.read("tls", lambda one: _read_tls(one, service, context), None),
        acme=word == "acme",
        uses_ingress_ca=word == "internal",
        tcp=table.read("tcp", lambda one: _read_ports(one, origins, "tcp"), default.tcp),
        udp=table.read("udp", lambda one: _read_ports(one, origins, "udp"), default.udp),
        passes_tls=word == "passthrough",
        proxy_protocol=table.read("proxy_protocol", lambda one: one.choice({"v1": 1, "v2": 2}), default.proxy_protocol),
        protocol=table.read(
            "protocol", lambda one: one.choice({kind.value: kind for kind in CopyProtocol}), default.protocol
        ),
        pages=table.read("pages", lambda one: _read_pages(one, context), {}),
        balance=table.read("balance", lambda one: one.choice({one.value: one for one in Balance}), default.balance),
        slow_start_s=table.read("slow_start", Item.duration, default.slow_start_s),
        copy_max=table.read("replica_requests_max", Item.integer, default.copy_max),
        has_breaker=table.read("breaker", Item.boolean, default.has_breaker),
        preview_header=table.read("preview_header", Item.filled_text, "").lower(),
        unheld_ports=table.read("unheld_ports", _read_port_numbers, default.unheld_ports),
        unheld_calls=table.read("unheld_calls", lambda one: _read_callees(one, origins), default.unheld_calls),
        tunnel=table.read("tunnel", Item.boolean, default.tunnel),
        rules=read_rules(table, origins, "ingress.rules", default.rules, service, context),
    )


def _read_ports(item: Item, origins: dict[str, Item], protocol: str) -> tuple[RelayedPort, ...]:
    """Read a port, `"LISTEN:PORT"`, or a list of these."""
    found: list[RelayedPort] = []
    for one in item.items_or_one():
        try:
            ports = read_port_range(one, "{...}" if one.is_table else str(one.node.value))
        except ValueError as problem:
            one.refuse(str(problem), _PORT_ALLOWED)
            continue
        for port in ports:
            origins[f"ingress.{protocol}[{len(found)}]"] = one
            found.append(RelayedPort(listen=port.port if port.host_port is None else port.host_port, port=port.port))
    return tuple(found)


def _read_port_numbers(item: Item) -> tuple[int, ...]:
    numbers = (entry.integer() for entry in item.items_or_one())
    return tuple(number for number in numbers if number is not None)


def _read_callees(item: Item, origins: dict[str, Item]) -> tuple[str, ...]:
    """Read `true`, `false`, a destination or a list of destinations."""
    if item.is_true:
        return (ALL_CALLS,)
    if item.is_false:
        return ()

    callees: list[str] = []
    for entry in item.items_or_one():
        if entry.is_true or entry.is_false:  # in YAML, it would pass for the name of a host
            entry.refuse("a list cannot contain true or false", "`true` without a list, or a list of destinations")
        elif (text := entry.filled_text()) is not None:
            origins[f"ingress.unheld_calls[{len(callees)}]"] = entry
            callees.append(text.strip())
    return tuple(callees)


def find_unheld_call_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Validate the destinations whose calls do not wait for a standby."""
    callees = spec.ingress.unheld_calls
    if callees == (ALL_CALLS,):
        return
    if len(callees) > ENTRIES_MAX:
        yield Fault("ingress.unheld_calls", f"{len(callees)} destinations are too many", f"at most {ENTRIES_MAX}")
        return

    for index, callee in enumerate(callees):
        path = f"ingress.unheld_calls[{index}]"
        if "://" in callee:  # it is not shown, because a database's URL has its password
            yield Fault(path, "a destination cannot be a URL", _CALLEE_ALLOWED)
        elif "*" in callee:
            yield Fault(path, f"{shown(callee)} has a wildcard", f"`true` for all calls, or {_CALLEE_ALLOWED}")
        elif parse_callee(callee) is None:
            yield Fault(path, f"invalid destination {shown(callee)}", _CALLEE_ALLOWED)


def _read_pages(item: Item, context: Context) -> dict[str, str]:
    """Read `{ 503 = "./busy.html", maintenance = "./soon.html" }` and load the files. A page may be `{ text }`."""
    found: dict[str, str] = {}
    for kind, entry in item.entries():
        if entry.is_table:
            page = Section(entry, ("text",))
            if not page.has("text"):
                entry.refuse("the page has no content", '"./busy.html" or { text = "…" }')
            found[kind] = page.read("text", Item.text, "")
            continue
        path = entry.filled_text()
        content = None if path is None else context.files.load(entry, path)
        if content is None:
            continue
        try:
            found[kind] = content.decode()
        except UnicodeDecodeError:
            entry.refuse(f"{shown(path)} is not valid UTF-8", "an HTML page")
    return found


def find_page_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Validate the preview header and the custom pages. Pages must be small: they are replicated with the spec."""
    if spec.ingress.preview_header:
        yield from header_faults("ingress.preview_header", spec.ingress.preview_header, "")
    for kind, page in spec.ingress.pages.items():
        if kind not in PAGE_KINDS:
            yield Fault("ingress.pages", f"unknown page {shown(kind)}", ", ".join(PAGE_KINDS))
        if len(page.encode()) > PAGE_BYTES_MAX:
            message = f"the page for {kind} is larger than {PAGE_BYTES_MAX // 1024} KiB"
            yield Fault("ingress.pages", message, "a smaller page that links to its images and styles")


def _read_tls(item: Item, service: ServiceName, context: Context) -> TlsSpec | None:
    """Read `{ certificate, key }`, each a secret or a file. A file's content is stored as a secret."""
    if not item.is_table:
        item.refuse('tls must be a table, "acme", "internal" or "passthrough"', _ALLOWED)
        return None
    table = Section(item, ("certificate", "key"))
    found: dict[str, str] = {}
    for key in ("certificate", "key"):
        entry = table.get(key)
        if entry is None:
            item.refuse(f"the {key} is missing", _ALLOWED)
            continue
        name = secret_or_file(entry, f"{service}-tls-{key}", _ALLOWED, context)
        if name is not None:
            found[key] = name
    return TlsSpec(**found) if len(found) == 2 else None
