"""Render API responses as tables."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from orca.cli.output.failover import show_failover
from orca.cli.output.postgres import lag_text, members_text, problem_lines, role_text
from orca.cli.output.previews import show_previews
from orca.cli.output.text_layout import Cell, Column, clean, cut, fits, wrap
from orca.commands.name_resolution import current_replicas, slot_name
from orca.commands.ps import Degraded, ReplicaList, degraded_of
from orca.model.backups.drill import DRILL_SUMMARY
from orca.model.events import Severity
from orca.model.ids import display_name
from orca.model.images.pins import short_digest
from orca.model.nodes.facts import NodeAvailability
from orca.model.replicas.allocation import DesiredStatus, Health, Phase
from orca.model.replicas.failure_hints import split_hint
from orca.model.services.conditions import service_condition
from orca.model.services.views import RolloutState
from orca.model.units import format_bytes, format_cpu, format_duration
from orca.model.wording import Tone

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.commands.version import Versions
    from orca.model.deploys.requests import HistoryReply
    from orca.model.events import NodeEvent
    from orca.model.monitoring.views import StatsReply
    from orca.model.observation import NodeSilence, Observation
    from orca.model.postgres import PostgresView
    from orca.model.services.locks_and_leases import LockView
    from orca.model.services.views import AllocationView, IngressView, NodeView, ServiceView, StatusReply
    from orca.model.spec.gpu import GpuFacts
    from orca.model.spec.service import RouteSpec

WHY_LINES_MAX: Final = 3
STALE_MS: Final = 10_000

_TONE_STYLES: Final = {Tone.BAD: "red", Tone.WARN: "yellow", Tone.INFO: "cyan", Tone.GOOD: "green", Tone.MUTED: "dim"}
PHASE_STYLES: Final = {
    Phase.PENDING: "yellow",
    Phase.PREPARING: "cyan",
    Phase.STARTING: "cyan",
    Phase.RUNNING: "",
    Phase.BACKOFF: "red",
    Phase.STOPPING: "dim",
    Phase.STOPPED: "dim",
    Phase.COMPLETED: "green",
    Phase.FAILED: "red",
}


def age(at_ms: int | None, now_ms: int) -> str:
    """Format the time since `at_ms`, or return an empty string if unknown. Clock skew never makes it negative."""
    if not at_ms:
        return ""
    seconds = max(now_ms - at_ms, 0) / 1000
    return format_duration(seconds) if seconds >= 1 else "0s"


def replica_state(replica: AllocationView) -> Cell:
    """Return a replica's state: its health if it runs, else its phase; `unknown` if it cannot be observed."""
    if replica.silent_ms is not None or replica.is_unknown:
        return Cell("unknown", "yellow")
    if replica.health is not None:
        return Cell(replica.health.value, "red" if replica.health is Health.UNHEALTHY else "yellow")
    if replica.phase is Phase.RUNNING:
        return Cell("ready", "green") if replica.is_ready else Cell("unready", "yellow")
    return Cell(replica.phase.value, PHASE_STYLES[replica.phase])


def replica_reason(replica: AllocationView, now_ms: int) -> str:
    """Explain a replica's state, including the time of the next retry during backoff."""
    parts = [clean(replica.reason)] if replica.reason else []
    if replica.silent_ms is not None:
        silent = format_duration(round(replica.silent_ms / 1000))
        last = ("ready" if replica.is_ready else "unready") if replica.phase is Phase.RUNNING else replica.phase.value
        parts.append(f"{clean(replica.node_name)} unreachable for {silent}, last seen {last}")
    if replica.phase is Phase.PREPARING and replica.progress is not None:
        done, total = replica.progress.current, replica.progress.total
        parts.append(clean(replica.progress.step) + (f" {done * 100 // total} %" if total else ""))
    if replica.phase is Phase.BACKOFF and replica.next_start_at_ms:
        parts.append(f"retrying in {format_duration(max(replica.next_start_at_ms - now_ms, 0) / 1000)}")
    return ", ".join(parts)


def service_state(service: ServiceView) -> Cell:
    """Return a service's state as one word."""
    condition = service_condition(service)
    return Cell(condition.word, _TONE_STYLES.get(condition.tone, ""))


def route_text(route: RouteSpec) -> str:
    """Format a route as `example.com/api`, or `*/` for any domain."""
    return f"{route.domain or '*'}{route.path if route.path != '/' or route.domain is None else ''}"


def services_table(services: Sequence[ServiceView], now_ms: int, console: Console) -> None:
    """Print the service table, then explanations for unhealthy services."""
    columns = (
        Column("NAME", shrinks_to=14),
        Column("RUNTIME"),
        Column("READY", is_number=True),
        Column("REV", is_number=True),
        Column("STATE"),
        Column("ROUTES", shrinks_to=10),
        Column("AGE", is_number=True),
    )
    rows: list[list[Cell | str]] = [
        [
            display_name(service.id),
            service.runtime.value,
            f"{service.ready}/{service.replicas}",
            str(service.revision),
            service_state(service),
            ", ".join(route_text(route) for route in service.routes),
            age(service.updated_at_ms, now_ms),
        ]
        for service in services
    ]
    console.table(columns, rows)
    for service in services:
        if service.postgres is not None:
            for line in wrap(f"{display_name(service.id)}: {members_text(service.postgres)}", console.width):
                console.line(line, "dim")
            _postgres_problems(display_name(service.id), service.postgres, console)
        for line in why_lines(service, now_ms):
            console.line(cut(split_hint(line)[0], console.width), "yellow")
        for hint in dict.fromkeys(split_hint(clean(one.reason))[1] for one in current_replicas(service)):
            for line in wrap(f"hint: {hint}", console.width - 2) if hint and not service.is_stopped else ():
                console.line(f"  {line}", "yellow")
    show_restores((service.restore for service in services), console)
    data_advice(services, console)
    diagnoses(degraded_of(services), console, [service.recovery for service in services])


def show_restores(descriptions: Iterable[str], console: Console) -> None:
    """Print each running restore once."""
    for text in dict.fromkeys(filter(None, descriptions)):
        console.line(clean(f"! {text}"), "yellow")


def data_advice(services: Sequence[ServiceView], console: Console) -> None:
    """Print how to end each outage of a volume, and the warnings. They are not wrapped, so commands can be copied."""
    names_by_text: dict[str, list[str]] = {}
    for service in services:
        for text in filter(None, (service.recovery, *service.warnings)):
            names_by_text.setdefault(text, []).append(display_name(service.id))
    for text, names in names_by_text.items():
        console.line(clean(f"! {', '.join(names)}: {text}"), "yellow")


def _postgres_problems(name: str, view: PostgresView, console: Console) -> None:
    for problem in problem_lines(name, view):
        for line in wrap(problem, console.width):
            console.line(line, "yellow")


def _role_and_lag(replica: AllocationView, view: PostgresView | None) -> tuple[str, str]:
    if view is None or replica.desired is DesiredStatus.STOPPED:
        return "", ""
    return next(((role_text(view, one), lag_text(one)) for one in view.members if one.node == replica.node), ("", ""))


def diagnoses(degraded: Sequence[Degraded], console: Console, shown: Sequence[str] = ()) -> None:
    """Print each distinct alert once, with the services that it degrades and its diagnosis, less what is `shown`."""
    by_alert: dict[str, list[Degraded]] = {}
    for one in degraded:
        by_alert.setdefault(one.alert or one.service, []).append(one)
    for group in by_alert.values():
        names = ", ".join(display_name(one.service) for one in group)
        text = f"! {names} {'is' if len(group) == 1 else 'are'} degraded: {group[0].diagnosis or 'see orca alerts'}"
        for sentences in shown:
            text = text.replace(sentences, "")
        for number, line in enumerate(wrap(clean(text), console.width - 2)):
            console.line(f"  {line}" if number else line, "red")


def why_lines(service: ServiceView, now_ms: int) -> list[str]:
    """Return a few lines that explain why a service is unhealthy, or none if it is healthy."""
    if service.is_stopped:
        return []
    name = display_name(service.id)
    lines = []
    if service.rollout.state is RolloutState.FAILED:
        lines.append(f"! {name}: revision {service.revision} failed: {clean(service.rollout.message)}")
    if service.rollout.is_paused:
        lines.append(f"! {name}: the rollout of revision {service.revision} is paused; run `orca resume {name}`")
    elif service.rollout.message and (service.rollout.state is RolloutState.AWAITING or service.rollout.is_way_back):
        lines.append(f"! {name}: {clean(service.rollout.message)}")
    if service.blocked and service.blocked not in {
        service.rollout.message,
        service.postgres and service.postgres.problem,
    }:
        lines.append(f"! {name}: {clean(service.blocked)}")
    for replica in current_replicas(service):
        is_well = (
            replica.is_ready or replica.phase is Phase.COMPLETED or (service.is_job and replica.phase is Phase.RUNNING)
        )
        if not is_well:
            reason = replica_reason(replica, now_ms)
            lines.append(f"! {slot_name(replica)} {replica_state(replica).text}" + (f": {reason}" if reason else ""))
    hidden = len(lines) - WHY_LINES_MAX
    return lines if hidden <= 0 else [*lines[:WHY_LINES_MAX], f"  … and {hidden} more, see orca ps {name}"]


def status(reply: StatusReply, console: Console) -> None:
    """Print the cluster summary, services and nodes."""
    now_ms = reply.observation.at_ms
    names = {node.facts.id: node.facts.name for node in reply.nodes}
    leader = "no leader" if reply.leader is None else f"leader {names.get(reply.leader, reply.leader)}"
    observer = names.get(reply.observation.observer, reply.observation.observer)
    nodes = f"{len(reply.nodes)} node{'' if len(reply.nodes) == 1 else 's'}"
    text = f"cluster {reply.cluster} · {nodes} · {leader} · seen by {observer}, {freshness(reply.observation)}"
    is_doubtful = reply.leader is None or reply.observation.age_ms > STALE_MS
    console.line(cut(clean(text), console.width), "yellow" if is_doubtful else "bold")
    for line in wrap(f"! this cluster {DRILL_SUMMARY}", console.width) if reply.is_drill else ():
        console.line(line, "yellow")
    if reply.leader is None:
        advice = (
            "! changes wait for a majority of the voters (`orca quorum`). Only if those are gone for good, run "
            "`orca quorum recover`, which loses the changes that this node has not received"
        )
        for line in wrap(advice, console.width):
            console.line(line, "yellow")
    console.line()
    if reply.services:
        services_table(reply.services, now_ms, console)
        for line in lease_lines(reply):
            console.line(cut(line, console.width), "dim")
    else:
        console.line("no services; try: orca deploy service.toml")
    show_failover(reply.failover, now_ms, console)
    show_previews(reply.project_copies, now_ms, console)
    for line in lock_lines(reply.locks, now_ms):
        console.line(cut(line, console.width), "yellow")
    console.line()
    nodes_table(reply.nodes, now_ms, console)


def lease_lines(reply: StatusReply) -> list[str]:
    """Describe each singleton's lease holder and fencing token."""
    return [
        f"{display_name(one.id)}: lease {one.lease.fence} is held by {one.lease.allocation} on "
        f"{clean(one.lease.node_name or one.lease.node)}"
        for one in reply.services
        if one.lease is not None
    ]


def lock_lines(locks: Sequence[LockView], now_ms: int) -> list[str]:
    """Describe each deploy lock."""
    lines = []
    for one in locks:
        why = f" ({clean(one.note)})" if one.note else ""
        end = "" if one.expires_at_ms is None else f", expires in {age(now_ms, one.expires_at_ms)}"
        held = f"locked by {clean(one.holder)} for {age(one.since_ms, now_ms)}" + why + end
        lines.append(f"! deploys to project {clean(one.project)} are {held}")
    return lines


def freshness(observation: Observation) -> str:
    """Describe how stale a response may be."""
    return "now" if observation.age_ms < 1000 else f"{format_duration(observation.age_ms / 1000)} old"


def nodes_table(nodes: Sequence[NodeView], now_ms: int, console: Console) -> None:
    """Print the node table, then notes on nodes with problems."""
    columns = (
        Column("NODE", shrinks_to=10),
        Column("ROLE"),
        Column("REPLICAS", is_number=True),
        Column("CPU", is_number=True),
        Column("MEMORY", is_number=True),
        Column("GPUS", shrinks_to=8),
        Column("RUNTIMES", shrinks_to=8),
        Column("INGRESS", shrinks_to=8),
        Column("AGE", is_number=True),
    )
    rows: list[list[Cell | str]] = []
    for node in nodes:
        runtimes = ", ".join(one.kind.value for one in node.facts.runtimes if one.is_available)
        is_witness = node.facts.is_witness
        role = "witness" if is_witness else ""
        rows.append(
            [
                node.facts.name,
                Cell("leader", "green") if node.is_leader else role,
                str(node.allocations),
                format_cpu(node.facts.cpu_milli),
                format_bytes(node.facts.memory_bytes),
                gpus_text(node.facts.gpus),
                "" if is_witness else runtimes,
                "" if is_witness else ", ".join(map(_listener_text, node.ingress)),
                age(node.started_at_ms, now_ms),
            ]
        )
    console.table(columns, rows)
    for node in nodes:
        notes = [f"{one.kind.value}: {one.reason}" for one in node.facts.runtimes if not one.is_available]
        notes += [] if node.availability is NodeAvailability.ACTIVE else [f"is {node.availability.value}"]
        notes += [f"has a failed GPU ({reason}): {uuid}" for uuid, reason in node.facts.failed_gpus.items()]
        notes += [ingress.note for ingress in node.ingress if ingress.note]
        for note in notes:
            console.line(cut(f"! {node.facts.name} {clean(note)}", console.width), "dim")
        if node.facts.witness_problem:
            console.line(clean(f"! {node.facts.name} is not a witness yet: {node.facts.witness_problem}"), "yellow")
        if node.facts.refuses_unexpectedly:  # in full: a removed node says here where its data is
            for line in wrap(
                f"! {node.facts.name} is not accepting replicas: {clean(node.facts.refusal)}", console.width
            ):
                console.line(line, "dim")


def gpus_text(gpus: Sequence[GpuFacts]) -> str:
    """Format GPUs as `2 × A100-SXM4-80GB, T4`."""
    models = Counter(clean(one.model).removeprefix("NVIDIA ") for one in gpus)
    return ", ".join(model if count == 1 else f"{count} × {model}" for model, count in models.items())


def _listener_text(ingress: IngressView) -> str:
    return f":{ingress.port}" if ingress.scheme == "http" else f":{ingress.port} {ingress.scheme}"


def replicas_table(found: ReplicaList, console: Console) -> None:
    """Print the replica table. The NODE column appears only if there are several nodes.

    Reasons that do not fit are printed in full below the table.
    """
    now_ms = found.observation.at_ms
    columns = (
        Column("ID"),
        Column("SERVICE", shrinks_to=8),
        Column("SLOT", is_number=True),
        Column("REV", is_number=True),
        Column("NODE", shrinks_to=6),
        Column("STATE"),
        Column("ROLE"),
        Column("LAG", is_number=True),
        Column("RESTARTS", is_number=True),
        Column("AGE", is_number=True),
        Column("ENDPOINT", shrinks_to=12),
        Column("FENCE", is_number=True),
        Column("REASON"),
    )
    has_several = len({replica.node for replica in found.allocations}) > 1
    degraded = {one.service for one in found.degraded}
    reasons = [(replica, replica_reason(replica, now_ms)) for replica in found.allocations]
    rows: list[list[Cell | str]] = []
    for replica, reason in reasons:
        is_leaving = replica.desired is DesiredStatus.STOPPED
        state = replica_state(replica)
        rows.append(
            [
                Cell(replica.id, "dim" if is_leaving else ""),
                display_name(replica.service),
                str(replica.slot + 1),
                str(replica.revision),
                clean(replica.node_name or replica.node) if has_several else "",
                Cell("degraded", "red") if state.text == "ready" and replica.service in degraded else state,
                *_role_and_lag(replica, found.postgres.get(replica.service)),
                str(replica.restarts or ""),
                age(replica.started_at_ms or replica.created_at_ms, now_ms),
                ", ".join(f"{end.host}:{end.host_port}" for end in replica.endpoints[:1]),
                str(replica.fence or ""),
                reason,
            ]
        )
    if rows and fits(columns, rows, console.width):
        console.table(columns, rows)
    elif rows:
        console.table(columns[:-1], [row[:-1] for row in rows])
        for replica, reason in reasons:
            for line in wrap(f"! {slot_name(replica)} {reason}", console.width) if reason else ():
                console.line(line, "yellow")
    else:
        console.line("no running replicas")
    for service, view in found.postgres.items():
        _postgres_problems(display_name(service), view, console)
    show_restores(found.restores, console)
    show_failover(found.failover, now_ms, console)
    diagnoses(found.degraded, console)
    if found.hidden:
        console.note(f"{found.hidden} stopped replicas are hidden; use --all to show them", "dim")


def stats(reply: StatsReply, console: Console) -> None:
    """Print the resource usage table."""
    columns = (
        Column("REPLICA", shrinks_to=12),
        Column("CPU", is_number=True),
        Column("MEMORY", is_number=True),
        Column("LIMIT", is_number=True),
        Column("IN", is_number=True),
        Column("OUT", is_number=True),
        Column("PIDS", is_number=True),
        Column("PROBLEM", shrinks_to=12),
    )
    rows: list[list[Cell | str]] = [
        [display_name(one.service) + f".{one.slot + 1}", *[""] * 6, Cell(one.problem, "yellow")]
        if one.problem
        else [
            display_name(one.service) + f".{one.slot + 1}",
            format_cpu(one.cpu_milli),
            format_bytes(one.memory_bytes),
            format_bytes(one.memory_bytes_max) if one.memory_bytes_max else "",
            format_bytes(one.received_bytes),
            format_bytes(one.sent_bytes),
            str(one.processes or ""),
            "",
        ]
        for one in reply.stats
    ]
    if rows:
        console.table(columns, rows)
    else:
        console.line("no running replicas")


def history(reply: HistoryReply, console: Console) -> None:
    """Print the revision table and mark the current revision."""
    is_pinned = any(one.image_digest for one in reply.revisions)
    now_ms = reply.observation.at_ms
    columns = (
        Column("REV", is_number=True),
        Column("AGE", is_number=True),
        Column("REPLICAS", is_number=True),
        Column("WORKLOAD", shrinks_to=16),
        *([Column("DIGEST")] if is_pinned else []),
        Column("CAUSE", shrinks_to=12),
        Column("CHANGED", shrinks_to=12),
    )
    rows: list[list[Cell | str]] = [
        [
            Cell(f"{'* ' if one.is_current else ''}{one.revision}", "green" if one.is_current else ""),
            age(one.created_at_ms, now_ms),
            str(one.replicas),
            one.workload,
            *([short_digest(one.image_digest) or "-"] if is_pinned else []),
            one.cause,
            ", ".join(change.key for change in one.fields),
        ]
        for one in reply.revisions
    ]
    console.table(columns, rows)


def event_line(event: NodeEvent, width: int) -> tuple[str, str]:
    """Return an event's line and style. A `width` of 0 disables truncation."""
    styles = {Severity.INFO: "", Severity.WARNING: "yellow", Severity.ERROR: "red"}
    subject = display_name(event.service) if event.service else event.node
    text = f"{clock_text(event.at_ms)}  {subject:<14}  {clean(event.message)}"
    return (cut(text, width) if width else text), styles[event.severity]


def unreachable_text(one: NodeSilence) -> str:
    """Describe an unreachable node."""
    known = "" if one.age_ms is None else f"; last seen {format_duration(round(one.age_ms / 1000))} ago"
    return clean(f"{one.name} ({one.node}) is unreachable: {one.reason}{known}")


def clock_text(at_ms: int) -> str:
    """Format a timestamp in local time: `11-23 22:14:03`."""
    import time

    return time.strftime("%m-%d %H:%M:%S", time.localtime(at_ms / 1000))


def versions(found: Versions, console: Console) -> None:
    """Print the client and node versions."""
    from orca.build_commit import describe

    console.line(f"orca {describe(found.client, found.client_commit)}")
    if found.problem:
        console.line(f"node: {clean(found.problem)}", "yellow")
    else:
        details = ", ".join(filter(None, (found.node_commit, found.node_name, found.address)))
        console.line(clean(f"node {found.node} ({details})"))
