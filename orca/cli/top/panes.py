"""Build each pane's table from a snapshot. Never blocks."""

import enum
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from orca.cli.cluster.nodes_and_gossip import STATE_STYLES, format_span
from orca.cli.output import response_tables
from orca.cli.output.sparklines import bars
from orca.cli.output.text_layout import Cell, Column, clean
from orca.cli.top.snapshot import POINTS, TopSnapshot, newest
from orca.commands.name_resolution import current_replicas
from orca.model.alerts.views import AlertState, AlertView
from orca.model.events import Severity
from orca.model.ids import NodeId, display_name
from orca.model.nodes.facts import NodeAvailability
from orca.model.nodes.members import MemberState, MemberView
from orca.model.services.views import NodeView, ServiceView
from orca.model.units import format_bytes


class Pane(enum.Enum):
    """Dashboard pane. Its position is its number key."""

    SERVICES = "services"
    NODES = "nodes"
    ALERTS = "alerts"
    EVENTS = "events"
    LOGS = "logs"
    GPUS = "gpus"

    @property
    def key(self) -> str:
        """Key that selects this pane."""
        return str(list(Pane).index(self) + 1)

    @property
    def is_stream(self) -> bool:
        """Whether new rows are appended and followed automatically."""
        return self in {Pane.EVENTS, Pane.LOGS}


class Row(NamedTuple):
    """Table row. `key` identifies it across updates."""

    key: str
    cells: list[Cell | str]


class PaneTable(NamedTuple):
    """A pane's table and the text to show when it is empty."""

    columns: tuple[Column, ...]
    rows: list[Row]
    empty: str


WIDE: Final = 100
"""Width at which services show both resource usage and traffic."""
NODES_FULL: Final = 70
NODES_WIDE: Final = 78
_SEVERITIES: Final = {Severity.INFO: "", Severity.WARNING: "yellow", Severity.ERROR: "red"}
_URGENCY: Final = {"red": 0, "yellow": 1, "cyan": 2}


def panes_of(news: TopSnapshot) -> tuple[Pane, ...]:
    """Return the available panes. The GPU pane exists only if a node has GPUs."""
    return tuple(pane for pane in Pane if pane is not Pane.GPUS or any(node.facts.gpus for node in news.nodes))


def make_table(pane: Pane, news: TopSnapshot, width: int, *, shows_traffic: bool = False) -> PaneTable:
    """Build the table of `pane` for `width` columns. `shows_traffic` prefers traffic to resource usage."""
    if pane is Pane.SERVICES:
        return _services(news, width, shows_traffic=shows_traffic)
    if pane is Pane.NODES:
        return _nodes(news, width)
    return {Pane.ALERTS: _alerts, Pane.EVENTS: _events, Pane.LOGS: _logs, Pane.GPUS: _gpus}[pane](news)


def matching(pane: Pane, sheet: PaneTable, text: str) -> PaneTable:
    """Keep rows that contain `text`, ignoring case. Services and nodes match by name only."""
    wanted = text.casefold()
    if not wanted:
        return sheet
    by_name = pane in {Pane.SERVICES, Pane.NODES}
    texts = (row.key if by_name else " ".join(map(_text, row.cells)) for row in sheet.rows)
    rows = [row for row, found in zip(sheet.rows, texts, strict=True) if wanted in found.casefold()]
    return PaneTable(sheet.columns, rows, f"no matches for “{text}”; Esc clears the filter")


def _text(cell: Cell | str) -> str:
    return cell if isinstance(cell, str) else cell.text


def by_urgency(services: Sequence[ServiceView]) -> list[ServiceView]:
    """Sort unhealthy services first."""
    return sorted(
        services, key=lambda one: (_URGENCY.get(response_tables.service_state(one).style, 3), display_name(one.id))
    )


def _services(news: TopSnapshot, width: int, *, shows_traffic: bool) -> PaneTable:
    columns = [Column("SERVICE", shrinks_to=12), Column("READY", is_number=True), Column("STATE")]
    has_use, has_traffic = width >= WIDE or not shows_traffic, width >= WIDE or shows_traffic
    if has_use:
        columns += [Column("CPU", is_number=True), Column(""), Column("MEMORY", is_number=True)]
    columns += [Column("REQ/S", is_number=True), Column("")]
    if has_traffic:
        columns += [Column("ERRORS", is_number=True), Column("P95", is_number=True), Column("ROUTES", shrinks_to=8)]
    rows = []
    for one in by_urgency(news.services or ()):
        cells: list[Cell | str] = [
            display_name(one.id),
            f"{one.ready}/{one.replicas}",
            Cell(f"{response_tables.service_state(one).text:<9}", response_tables.service_state(one).style),
        ]
        if has_use:
            cells += [_metric(news, one.id, "cpu_milli", lambda value: f"{value / 1000:.2f}", 5)]
            cells += [_sparkline(news, one.id, "cpu_milli", 100), _metric(news, one.id, "memory_bytes", _bytes, 7)]
        cells += [_metric(news, one.id, "answers_per_s", _rate, 5)]
        cells += [_sparkline(news, one.id, "answers_per_s", 10)]
        if has_traffic:
            errors = newest(news.trends.get((one.id, "error_share"), ()))
            cells += [Cell("" if errors is None else _share(errors), "red" if errors and errors >= 0.01 else "")]
            cells += [_metric(news, one.id, "latency_p95_s", lambda value: f"{value * 1000:.0f}ms", 6)]
            cells += [", ".join(response_tables.route_text(route) for route in one.routes)]
        rows.append(Row(str(one.id), cells))
    said = "loading …" if news.services is None else "no services yet; try: orca deploy service.toml"
    return PaneTable(tuple(columns), rows, said)


def _metric(news: TopSnapshot, subject: str, figure: str, text: Callable[[float], str], width: int) -> str:
    value = newest(news.trends.get((subject, figure), ()))
    return " " * width if value is None else f"{text(value):>{width}}"


def _sparkline(news: TopSnapshot, subject: str, figure: str, top_min: float) -> Cell:
    """Render the last `POINTS` values as a sparkline, using the higher of each pair."""
    trend = news.trends.get((subject, figure), (None,) * POINTS)
    pairs = [[value for value in trend[at : at + 2] if value is not None] for at in range(0, POINTS, 2)]
    return Cell(bars([max(pair, default=None) for pair in pairs], top_min), "cyan")


def _rate(value: float) -> str:
    return f"{value:.1f}" if 0 < value < 10 else f"{value:.0f}"


def _bytes(value: float) -> str:
    return format_bytes(int(value))


def _share(value: float) -> str:
    return f"{value * 100:.0f}%"


def _nodes(news: TopSnapshot, width: int) -> PaneTable:
    columns = (
        Column("NODE", shrinks_to=8),
        Column("STATE"),
        Column("FOR" if width >= NODES_WIDE else "", is_number=True),
        Column("REPLICAS", is_number=True),
        Column("CPU", is_number=True),
        Column(""),
        Column("MEMORY", is_number=True),
        Column(""),
        Column("FREE", is_number=True),
    )
    placed = replicas_by_node(news)
    known = {node.facts.id: node for node in news.nodes}
    rows = []
    for one in sorted(news.members, key=lambda one: (_rank(one.state), one.name)):
        node = None if one.id is None else known.get(one.id)
        subject = str(one.id or "")
        free = newest(news.trends.get((subject, "disk_free_share"), ()))
        cells: list[Cell | str] = [
            clean(one.name) + (" ★" if one.id is not None and one.id == news.leader else ""),
            _node_state(one, node),
            format_span(one.state_age_ms // 1000 * 1000) if width >= NODES_WIDE else "",
            "" if node is None else str(placed[node.facts.id]),
            _metric(news, subject, "node_cpu_share", _share, 4),
            _sparkline(news, subject, "node_cpu_share", 1.0),
            _metric(news, subject, "node_memory_share", _share, 4),
            _sparkline(news, subject, "node_memory_share", 1.0) if width >= NODES_FULL else "",
            "" if free is None else _share(free),
        ]
        rows.append(Row(one.name, cells))
    return PaneTable(columns, rows, news.refusals.get(Pane.NODES.value, "loading …"))


def replicas_by_node(news: TopSnapshot) -> Counter[NodeId]:
    """Count the replicas assigned to each node."""
    return Counter(replica.node for service in news.services or () for replica in current_replicas(service))


def _rank(state: MemberState) -> int:
    """Return the sort key: failing members first, permanently departed members last."""
    return 2 if state.is_for_good else 1 if state is MemberState.ALIVE else 0


def _node_state(member: MemberView, node: NodeView | None) -> Cell:
    if node is None or member.state.is_gone:
        return Cell(member.state.value, STATE_STYLES[member.state.value])
    if node.facts.is_witness and not node.facts.refuses_unexpectedly:
        return Cell("witness", STATE_STYLES[member.state.value])
    if node.availability is not NodeAvailability.ACTIVE:
        return Cell(node.availability.value, "yellow")
    return (
        Cell(member.state.value, STATE_STYLES[member.state.value])
        if node.facts.accepts_work
        else Cell("full", "yellow")
    )


def _gpus(news: TopSnapshot) -> PaneTable:
    columns = (
        Column("NODE", shrinks_to=8),
        Column("GPUS", shrinks_to=8),
        Column("BUSY", is_number=True),
        Column(""),
        Column("MEMORY", is_number=True),
        Column(""),
        Column("TEMP", is_number=True),
        Column("POWER", is_number=True),
    )
    rows = []
    for one in (node.facts for node in news.nodes if node.facts.gpus):
        cells: list[Cell | str] = [
            clean(one.name),
            response_tables.gpus_text(one.gpus),
            _metric(news, one.id, "gpu_busy_share", _share, 4),
            _sparkline(news, one.id, "gpu_busy_share", 1.0),
            _metric(news, one.id, "gpu_memory_share", _share, 4),
            _sparkline(news, one.id, "gpu_memory_share", 1.0),
            _metric(news, one.id, "gpu_celsius", lambda value: f"{value:.0f}°C", 5),
            _metric(news, one.id, "gpu_watts", lambda value: f"{value:.0f}W", 5),
        ]
        rows.append(Row(one.name, cells))
    return PaneTable(columns, rows, "no node has a GPU")


def firing(news: TopSnapshot) -> list[AlertView]:
    """Return the firing alerts in the node's order, which is by impact."""
    return [alert for alert in news.alerts if alert.state is AlertState.FIRING]


def _alert_text(alert: AlertView) -> str:
    """The impact comes first, because a narrow terminal cuts off the end."""
    headline = alert.headline if alert.facts else ""
    return headline if alert.impact is None else f"{alert.impact.text} {headline}"


def _alerts(news: TopSnapshot) -> PaneTable:
    columns = (
        Column("ALERT"),
        Column("SUBJECT", shrinks_to=10),
        Column("FOR", is_number=True),
        Column("SUMMARY", shrinks_to=12),
    )
    rows = [
        Row(
            one.id,
            [
                Cell(one.rule.value, "dim" if one.acknowledged else _SEVERITIES[one.severity]),
                clean(one.subject),
                format_span(max(news.at_ms - one.since_ms, 0) // 1000 * 1000),
                clean(_alert_text(one)),
            ],
        )
        for one in firing(news)
    ]
    return PaneTable(columns, rows, news.refusals.get(Pane.ALERTS.value, "no alerts"))


def _events(news: TopSnapshot) -> PaneTable:
    columns = (Column("TIME"), Column("SUBJECT", shrinks_to=8), Column("EVENT"))
    rows = [
        Row(
            f"{one.node} {one.sequence}",
            [
                Cell(response_tables.clock_text(one.at_ms)[6:], "dim"),
                display_name(one.service) if one.service else _node_name(news, one.node),
                Cell(clean(one.message), _SEVERITIES[one.severity]),
            ],
        )
        for one in news.events
    ]
    return PaneTable(columns, rows, news.refusals.get(Pane.EVENTS.value, "no events yet"))


def _node_name(news: TopSnapshot, node: str) -> str:
    return next((clean(one.name) for one in news.members if one.id == node), node)


def _logs(news: TopSnapshot) -> PaneTable:
    rows = [
        Row(str(number), [Cell(f"{display_name(one.service)}.{one.slot + 1}", "cyan"), clean(one.text)])
        for number, one in enumerate(news.lines, news.lines_before)
    ]
    said = "select a service" if news.logs_of is None else f"no logs from {display_name(news.logs_of)}"
    return PaneTable((Column("REPLICA"), Column("LINE")), rows, news.refusals.get(Pane.LOGS.value, said))
