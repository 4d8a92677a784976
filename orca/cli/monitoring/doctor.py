"""`orca doctor`: diagnose the cluster and suggest fixes."""

from typing import TYPE_CHECKING, Final

import asyncclick as click

from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.cli.output.text_layout import Cell
    from orca.model.ids import NodeId
    from orca.model.monitoring.doctor import DoctorReply, Finding, NodeExamination

LINKS_MAX: Final = 60
"""With more links than this, only broken ones are shown."""
BROKEN_LINKS_MAX: Final = 20
EXAMPLES_MAX: Final = 3
"""The findings that are spelled out for each cause."""
EXIT_FOUND: Final = 1


@subcommand(
    "doctor",
    argument("lost", metavar="[NODE]", required=False),
    option("--if-lost", "predicts_loss", is_flag=True, help="Predict what losing NODE, or each node, would cause."),
    option("--links", "shows_links", is_flag=True, help="Show all links and findings, even in large clusters."),
    more=(
        "Checks every node's connectivity on each port and protocol, and its clock, runtimes, disk, certificate and "
        "language model. It also connects to each ingress from this machine, and starts a test container on each node. "
        "Exits with code 1 if it finds an error. With --if-lost, it reports instead what would be down "
        "and for how long, which data would be lost, and how to prevent that; a lasting outage or lost data is an "
        "error."
    ),
    examples=["orca doctor", "orca doctor n2 --if-lost"],
)
async def doctor_command(session: Session, lost: str | None, predicts_loss: bool, shows_links: bool) -> int:
    """Diagnose the cluster."""
    from orca.model.events import Severity

    if lost is not None and not predicts_loss:
        raise click.UsageError("NODE needs --if-lost; without it, `orca doctor` checks all nodes")
    if predicts_loss and shows_links:
        raise click.UsageError("--links cannot be combined with --if-lost")
    if predicts_loss:
        return await _predict_loss(session, lost or "")
    console = session.console
    async with session.client() as client:
        reply = await _with_outside_view(session, await client.doctor())
    if console.as_json:
        console.data(reply)
    else:
        show(reply, console, shows_links=shows_links)
    return EXIT_FOUND if any(one.severity is Severity.ERROR for one in reply.findings) else 0


async def _with_outside_view(session: Session, reply: DoctorReply) -> DoctorReply:
    from urllib.parse import urlsplit

    import trio
    from msgspec.structs import replace

    from orca.client.contexts import ContextStore
    from orca.client.ssh import parse_destination
    from orca.commands.host_check import unreachable_ports

    saved = ContextStore(session.console.environ).load().contexts[session.context].nodes if session.context else ()
    by_ssh = [node for node in saved if node.address.startswith("ssh://")]
    destinations = {node.id: parse_destination(urlsplit(node.address).netloc) for node in by_ssh}
    reports = [node.report for node in reply.nodes if node.report is not None]
    unreachable = await trio.to_thread.run_sync(unreachable_ports, reports, destinations)
    return replace(reply, findings=(*reply.findings, *unreachable))


async def _predict_loss(session: Session, node: str) -> int:
    from orca.cli.monitoring.node_loss_output import show_losses
    from orca.model.events import Severity

    async with session.client() as client:
        reply = await client.node_loss(node)
    if session.console.as_json:
        session.console.data(reply)
    else:
        show_losses(reply, session.console)
    return EXIT_FOUND if any(one.severity is Severity.ERROR for one in reply.nodes) else 0


def show(reply: DoctorReply, console: Console, *, shows_links: bool = False) -> None:
    """Print nodes, links, findings with their fixes, and the fault tolerance outlook."""
    from orca.cli.output.text_layout import Cell, Column, clean
    from orca.model.events import Severity

    _show_nodes(reply, console)
    rows = _link_rows(reply.nodes)
    if len(rows) > LINKS_MAX and not shows_links:
        console.line(f"{len(rows)} node pairs; showing only broken links:", "dim")
        rows = [row for row in rows if any(isinstance(cell, Cell) and cell.style == "red" for cell in row)]
        if len(rows) > BROKEN_LINKS_MAX:
            console.line(f"the first {BROKEN_LINKS_MAX} of {len(rows)}; --links shows all", "dim")
            rows = rows[:BROKEN_LINKS_MAX]
    if rows:
        columns = (
            Column("FROM", shrinks_to=8),
            Column("TO", shrinks_to=8),
            *(Column(name, is_number=True) for name in ("UDP", "TCP", "MESH")),
            Column("PATH"),
        )
        console.line("")
        console.table(columns, rows)
    console.line("")
    by_cause: dict[tuple[Severity, str], list[Finding]] = {}
    for finding in reply.findings:
        by_cause.setdefault((finding.severity, finding.cause or finding.message), []).append(finding)
    for findings in by_cause.values():
        _show_cause(findings, console, shows_all=shows_links)
    if not reply.findings:
        console.line("no problems found", "green")
    console.line("")
    for line in reply.outlook:
        console.line(clean(line), "dim")
    console.line("`orca doctor --if-lost` shows which services and data depend on each node.", "dim")


def _show_cause(findings: list[Finding], console: Console, *, shows_all: bool) -> None:
    """Print the findings of one cause and their fixes. Subjects with the same message share a line."""
    from orca.cli.output.text_layout import clean

    severity = findings[0].severity.value
    style = {"error": "red bold", "warning": "yellow"}.get(severity, "")
    subjects: dict[str, list[str]] = {}
    for finding in findings:
        subjects.setdefault(finding.message, []).append(finding.subject)

    shown = list(subjects) if shows_all else list(subjects)[:EXAMPLES_MAX]
    for message in shown:
        console.line(clean(f"{severity}: {', '.join(subjects[message])} {message}"), style)
    if others := [finding.subject for finding in findings if finding.message not in shown]:
        names = ", ".join(dict.fromkeys(others))
        console.line(clean(f"  and {len(others)} more with this cause, on {names}; --links shows all"), style)

    fixes = list(dict.fromkeys(finding.mend for finding in findings if finding.mend))
    if len(fixes) > EXAMPLES_MAX and not shows_all:
        fixes = [f"{fixes[0]} (likewise for the others)"]
    for fix in fixes:
        console.line(f"  fix: {clean(fix)}")


def _show_nodes(reply: DoctorReply, console: Console) -> None:
    from orca.cli.cluster.nodes_and_gossip import format_span
    from orca.cli.output.text_layout import Cell, Column, clean

    columns = (
        Column("NODE", shrinks_to=8),
        Column("REPORT"),
        Column("VOTER"),
        Column("CLOCK", is_number=True),
        Column("DISK FREE", is_number=True),
        Column("CERTIFICATE", is_number=True),
        Column("VERSION", shrinks_to=6),
        Column("INGRESS"),
    )
    rows: list[list[Cell | str]] = []
    for one in reply.nodes:
        report = one.report
        name = clean(one.name) + (" *" if one.node == reply.observation.observer else "")
        can_store = one.report is None or not one.report.store_problem
        votes = ("yes" if can_store else "unable") if one.is_voter else "-"
        if report is None:
            age = "never seen" if one.heard_age_ms is None else f"seen {format_span(one.heard_age_ms)} ago"
            rows.append([name, Cell(f"none, {age}", "red"), votes, "-", "-", "-", "-", "-"])
            continue
        free = min((disk.free_bytes / disk.total_bytes for disk in report.disks if disk.total_bytes), default=None)
        ends = report.certificate_ends_at_ms
        rows.append(
            [
                name,
                Cell("now", "green"),
                votes,
                "=" if abs(one.clock_offset_ms) <= one.clock_error_ms else f"{one.clock_offset_ms / 1000:+.1f} s",
                "-" if free is None else f"{free:.0%}",
                "-" if ends is None else f"{format_span(max(0, ends - report.at_ms))} left",
                clean(report.version),
                ", ".join(map(str, report.host.ingress_ports if report.host else ())) or "-",
            ]
        )
    console.table(columns, rows)


def _link_rows(nodes: tuple[NodeExamination, ...]) -> list[list[Cell | str]]:
    from orca.cli.output.text_layout import Cell, clean
    from orca.model.monitoring.doctor import LinkKind, PathKind

    names = {one.node: clean(one.name) for one in nodes}
    rows: list[list[Cell | str]] = []
    for one in nodes:
        found: dict[NodeId, dict[LinkKind, Cell]] = {}
        for link in [] if one.report is None else one.report.links:
            cell = (
                Cell("closed", "red")
                if link.rtt_ms is None
                else Cell(f"{link.rtt_ms:.1f} ms", "yellow" if link.problem else "")
            )
            found.setdefault(link.peer, {})[link.kind] = cell
        tunnel = None if one.report is None else one.report.tunnel
        paths = {
            path.peer: Cell(path.kind.value, "yellow" if path.fix else "") for path in (tunnel.paths if tunnel else ())
        }
        for peer, cells in found.items():
            links = (cells.get(kind, Cell("?", "yellow")) for kind in LinkKind)
            rows.append([names[one.node], names.get(peer, peer), *links, paths.get(peer, PathKind.RELAY.value)])
    return rows
