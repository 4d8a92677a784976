"""`orca routes` and `orca maintenance`."""

from typing import TYPE_CHECKING

from orca.cli.arguments.name_completion import complete_service
from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.cli.output.text_layout import Cell
    from orca.commands.change_outcome import ChangeOutcome
    from orca.model.ingress.routes import RouteCopyView, RoutesReply, RouteView


@subcommand(
    "routes",
    argument("names", nargs=-1, metavar="[SERVICE]...", shell_complete=complete_service),
    more="Every node runs its own proxy; this shows the routes of the connected node.",
    is_plain=True,
    examples=["orca routes web"],
)
async def routes_command(session: Session, names: tuple[str, ...]) -> None:
    """List routes."""
    from orca.commands.routes_and_maintenance import list_routes

    reply = await list_routes(session.reads(), names)
    if session.console.as_json:
        session.console.data(reply)
    else:
        _show(reply, session.console)


_SERVICES = argument("names", nargs=-1, required=True, metavar="SERVICE...", shell_complete=complete_service)

maintenance_command = CommandGroup("maintenance")


@maintenance_command.subcommand(
    "on",
    _SERVICES,
    option("--message", "-m", default="", metavar="TEXT", help="Message to show on the page."),
    examples=["orca maintenance on web --message 'back at noon'"],
)
async def _on(session: Session, names: tuple[str, ...], message: str) -> None:
    """Respond to the services' requests with a maintenance page.

    Replicas keep running. To use a custom page, set pages = { maintenance = "./soon.html" } in [service.ingress].
    """
    from orca.commands.routes_and_maintenance import begin_maintenance

    async with session.client() as client:
        outcome = await begin_maintenance(client, names, message)
    _report(outcome, "maintenance mode is on; replicas keep running", session.console)


@maintenance_command.subcommand("off", _SERVICES, examples=["orca maintenance off web"])
async def _off(session: Session, names: tuple[str, ...]) -> None:
    """Send requests to the replicas again."""
    from orca.commands.routes_and_maintenance import end_maintenance

    async with session.client() as client:
        _report(await end_maintenance(client, names), "maintenance mode is off", session.console)


def _report(outcome: ChangeOutcome, text: str, console: Console) -> None:
    from orca.model.ids import display_name

    if console.as_json:
        console.data(outcome)
        return
    for change in outcome.changes:
        console.line(f"{display_name(change.service)}: {text}", "green")


def _show(reply: RoutesReply, console: Console) -> None:
    """Print the route table, one row per replica.

    If the last column does not fit, its contents are printed below the table.
    """
    from orca.cli.output.text_layout import Column, clean, fits, wrap

    if not reply.routes:
        console.line("no routes; set `domain` or `path` on a service", "dim")
        return
    columns = (
        Column("ROUTE", shrinks_to=16),
        Column("SERVICE", shrinks_to=8),
        Column("REPLICA"),
        Column("NODE", shrinks_to=6),
        Column("SHARE", is_number=True),
        Column("NOTES"),
    )
    rows = [row for route in reply.routes for row in _rows(route)]
    if fits(columns, rows, console.width):
        console.table(columns, rows)
        return
    console.table(columns[:-1], [row[:-1] for row in rows])
    for route in reply.routes:
        reasons = [f".{replica.slot + 1} {clean(replica.reason)}" for replica in route.copies if replica.reason]
        if about := "; ".join((*_route_notes(route), *reasons)):
            for line in wrap(f"{_route_label(route)}: {about}", console.width):
                console.line(line, "yellow" if route.state or reasons else "dim")


def _route_label(route: RouteView) -> str:
    from orca.cli.output.text_layout import clean

    where = f"{route.domain or '*'}{route.path if route.path != '/' or route.domain is None else ''}"
    return where + (f" [{clean(', '.join(route.conditions))}]" if route.conditions else "")


def _route_notes(route: RouteView) -> list[str]:
    from orca.cli.output.text_layout import clean

    return [clean(part) for part in (route.state, *route.rules) if part]


def _rows(route: RouteView) -> list[list[Cell | str]]:
    """Return a route's rows: route-wide details first, then one row per replica."""
    from orca.cli.output.text_layout import Cell
    from orca.model.ids import display_name

    lead = Cell("; ".join(_route_notes(route)), "yellow" if route.state else "dim")
    replicas = [_replica_cells(one) for one in route.copies]
    first = replicas.pop(0) if replicas and not lead.text else ["", "", "", lead]
    return [[_route_label(route), display_name(route.service), *first], *(["", "", *one] for one in replicas)]


def _replica_cells(replica: RouteCopyView) -> list[Cell | str]:
    from orca.cli.output.text_layout import Cell, clean

    share = "" if replica.percent is None else f"{replica.percent:.3g} %"
    return [
        f".{replica.slot + 1} rev {replica.revision}",
        clean(replica.node_name or replica.node),
        share,
        Cell(clean(replica.reason), "yellow"),
    ]
