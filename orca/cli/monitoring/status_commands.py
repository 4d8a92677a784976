"""Read-only commands: status, ps, stats, history, version, audit. They need no event loop, so they start fast."""

import asyncclick as click

from orca.cli.arguments.name_completion import complete_resource, complete_service, complete_target
from orca.cli.arguments.time_option import Duration
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

STATS_INTERVAL_S = 2.0


@subcommand(
    "status",
    argument("name", required=False, metavar="[SERVICE|REPLICA|NODE]", shell_complete=complete_resource),
    more="A service is degraded if some replicas are not ready, or if an error alert is firing for it.",
    is_plain=True,
    examples=["orca status", "orca status shop/web"],
)
async def status_command(session: Session, name: str | None) -> None:
    """Show the status of the cluster or of one resource."""
    from orca.cli.output import response_tables
    from orca.commands.status import cluster_status

    reply = await cluster_status(session.reads())
    if name is not None:
        from orca.cli.monitoring.resource_status import narrowed, show_resource
        from orca.commands.inspection import find_resource

        resource = find_resource(name, reply)
        reply = narrowed(reply, resource)
        if not session.console.as_json:
            show_resource(reply, resource, session.console)
            return
    if session.console.as_json:
        session.console.data(reply)
    else:
        response_tables.status(reply, session.console)


@subcommand(
    "ps",
    argument("names", nargs=-1, metavar="[PROJECT|SERVICE]...", shell_complete=complete_service),
    option("--all", "-a", "with_ended", is_flag=True, help="Include stopped and completed replicas."),
    more="If a service has the name of a project, write the project as NAME/.",
    is_plain=True,
    examples=["orca ps shop --all"],
)
async def ps_command(session: Session, names: tuple[str, ...], with_ended: bool) -> None:
    """List replicas."""
    from orca.cli.output import response_tables
    from orca.commands.ps import list_replicas

    found = await list_replicas(session.reads(), names, with_ended=with_ended)
    if session.console.as_json:
        session.console.data(found)
    else:
        response_tables.replicas_table(found, session.console)


@subcommand(
    "stats",
    argument("names", nargs=-1, metavar="[SERVICE|REPLICA]...", shell_complete=complete_target),
    option("--watch", "-w", "is_watched", is_flag=True, help="Refresh every 2 seconds."),
    option("--since", "since_s", type=Duration(), help="Show the usage over this period, such as 10m, 1h or 7d."),
    option("--nodes", "is_of_nodes", is_flag=True, help="With --since: show nodes instead of replicas."),
    option("--traffic", "is_of_services", is_flag=True, help="With --since: show each service's proxy traffic."),
    more=(
        "CPU is measured in cores. Each node keeps per-second samples for ten minutes and per-minute samples for "
        "seven days. --watch with --json prints one JSON object per line."
    ),
    is_plain=True,
    examples=["orca stats web --since 1h"],
)
async def stats_command(
    session: Session,
    names: tuple[str, ...],
    *,
    is_watched: bool,
    since_s: float | None,
    is_of_nodes: bool,
    is_of_services: bool,
) -> None:
    """Show resource usage."""
    from orca.cli.output import response_tables
    from orca.commands.stats import replica_stats
    from orca.errors import InvalidRequestError

    console = session.console
    reads = session.reads()
    if since_s is None and (is_of_nodes or is_of_services):
        raise InvalidRequestError("--nodes and --traffic require --since, as in: orca stats --since 1h --nodes")
    if since_s is not None:
        from orca.cli.output.sparklines import show_series
        from orca.commands.stats import SeriesKind, series_since

        if is_watched or (is_of_nodes and (is_of_services or names)):
            raise InvalidRequestError(
                "--since cannot be combined with --watch, nor --nodes with --traffic or service names"
            )
        kind = SeriesKind.NODES if is_of_nodes else SeriesKind.SERVICES if is_of_services else SeriesKind.COPIES
        show_series(await series_since(reads, names, since_s, kind), kind, console)
        return
    while True:
        reply = await replica_stats(reads, names)
        if console.as_json:
            console.data(reply, is_streamed=is_watched)
        else:
            if is_watched and console.is_terminal and console.is_live:
                console.out.write("\x1b[H\x1b[2J")
            response_tables.stats(reply, console)
            console.out.flush()
        if not is_watched:
            return
        _pause(STATS_INTERVAL_S)


@subcommand(
    "history",
    argument("name", metavar="SERVICE", shell_complete=complete_service),
    is_plain=True,
    examples=["orca history web"],
)
async def history_command(session: Session, name: str) -> None:
    """List revisions."""
    from orca.cli.output import response_tables
    from orca.commands.history import service_history

    reply = await service_history(session.reads(), name)
    if session.console.as_json:
        session.console.data(reply)
    else:
        response_tables.history(reply, session.console)


@subcommand(
    "version", more="An unreachable node is reported but is not an error.", is_plain=True, examples=["orca version"]
)
async def version_command(session: Session) -> None:
    """Show the client and node versions."""
    from orca.cli.output import response_tables
    from orca.commands.version import Versions, versions
    from orca.errors import NodeUnreachableError, UnauthorizedError
    from orca.version import VERSION

    try:
        found = await versions(session.reads())
    except (NodeUnreachableError, UnauthorizedError) as error:  # from choosing a context's node
        found = Versions(client=VERSION, address=session.node or "", problem=error.message)
    if session.console.as_json:
        session.console.data(found)
    else:
        response_tables.versions(found, session.console)


@subcommand(
    "audit",
    option("--actor", metavar="TEXT", help="Filter by actor name (substring), such as token:ci."),
    option("--subject", metavar="TEXT", help="Filter by subject (substring), such as shop/web."),
    option(
        "--since",
        "since_s",
        type=Duration(),
        metavar="DURATION",
        help="Show only records newer than this, such as 5m or 2h.",
    ),
    option(
        "--limit",
        "-n",
        type=click.IntRange(1, 12_000),
        default=50,
        help="Number of recent records to show.",
        show_default=True,
    ),
    more=(
        "The audit log keeps the last 10,000 changes and, separately, the last 2,000 requests that were denied "
        "before reaching the Raft log. Repeated records are merged into one line with a count."
    ),
    is_plain=True,
    examples=["orca audit --since 7d --subject shop"],
)
async def audit_command(
    session: Session, actor: str | None, subject: str | None, since_s: float | None, limit: int
) -> None:
    """Show the audit log."""
    from orca.cli.output import token_audit_tables
    from orca.cli.replicas.logs import since_ms_of
    from orca.commands.audit import list_audit

    reply = await list_audit(session.reads(), limit=limit, since_ms=since_ms_of(since_s), actor=actor, subject=subject)
    if session.console.as_json:
        session.console.data(reply)
    else:
        token_audit_tables.audit(reply, session.console)


def _pause(seconds: float) -> None:
    import time

    time.sleep(seconds)
