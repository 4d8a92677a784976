"""`orca routes` and `orca maintenance`."""

from typing import TYPE_CHECKING

from orca.cli.name_completion import complete_service
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.cli.console import Console
    from orca.cli.text_layout import Cell
    from orca.model.route_view import RouteCopyView, RoutesReply, RouteView


@subcommand(
    "routes",
    argument("names", nargs=-1, metavar="[SERVICE]...", shell_complete=complete_service),
    more="Every node runs its own proxy; this shows the routes of the connected node.",
    is_plain=True,
)
async def routes_command(session: Session, names: tuple[str, ...]) -> None:
    """List routes."""
    from orca.commands.routes_and_maintenance import list_routes

    reply = await list_routes(session.reads(), names)
    if session.console.as_json:
        session.console.data(reply)
    else:
        _show(reply, session.console)


@subcommand(
    "maintenance",
    argument("action", metavar="on|off"),
    argument("names", nargs=-1, required=True, metavar="SERVICE...", shell_complete=complete_service),
    option("--message", "-m", default="", metavar="TEXT", help="on: message to show on the page."),
    more=(
        'Replicas keep running. To use a custom page, set pages = { maintenance = "./soon.html" } in [service.ingress].'
    ),
)
async def maintenance_command(session: Session, action: str, names: tuple[str, ...], message: str) -> int:
    """Turn maintenance mode on or off."""
    from orca.commands.routes_and_maintenance import begin_maintenance, end_maintenance
    from orca.errors import InvalidRequestError
    from orca.model.ids import display_name

    if action not in ("on", "off") or (message and action == "off"):
        raise InvalidRequestError(
            f"invalid action {action!r}: must be on or off"
            if action != "off"
            else "--message only applies to orca maintenance on",
            hint='orca maintenance on web --message "back at noon", or orca maintenance off web',
        )
    async with session.client() as client:
        if action == "on":
            outcome = await begin_maintenance(client, names, message)
        else:
            outcome = await end_maintenance(client, names)
    if session.console.as_json:
        session.console.data(outcome)
        return 0
    text = "maintenance mode is on; replicas keep running" if action == "on" else "maintenance mode is off"
    for change in outcome.changes:
        session.console.line(f"{display_name(change.service)}: {text}", "green")
    return 0


def _show(reply: "RoutesReply", console: "Console") -> None:
    """Print the route table, one row per replica.

    If the last column does not fit, its contents are printed below the table.
    """
    from orca.cli.text_layout import Column, clean, fits, wrap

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


def _route_label(route: "RouteView") -> str:
    from orca.cli.text_layout import clean

    where = f"{route.domain or '*'}{route.path if route.path != '/' or route.domain is None else ''}"
    return where + (f" [{clean(', '.join(route.conditions))}]" if route.conditions else "")


def _route_notes(route: "RouteView") -> list[str]:
    from orca.cli.text_layout import clean

    return [clean(part) for part in (route.state, *route.rules) if part]


def _rows(route: "RouteView") -> "list[list[Cell | str]]":
    """Return a route's rows: route-wide details first, then one row per replica."""
    from orca.cli.text_layout import Cell
    from orca.model.ids import display_name

    lead = Cell("; ".join(_route_notes(route)), "yellow" if route.state else "dim")
    replicas = [_replica_cells(one) for one in route.copies]
    first = replicas.pop(0) if replicas and not lead.text else ["", "", "", lead]
    return [[_route_label(route), display_name(route.service), *first], *(["", "", *one] for one in replicas)]


def _replica_cells(replica: "RouteCopyView") -> "list[Cell | str]":
    from orca.cli.text_layout import Cell, clean

    share = "" if replica.percent is None else f"{replica.percent:.3g} %"
    return [
        f".{replica.slot + 1} rev {replica.revision}",
        clean(replica.node_name or replica.node),
        share,
        Cell(clean(replica.reason), "yellow"),
    ]
