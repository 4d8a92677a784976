"""The `orca events` command."""

from typing import TYPE_CHECKING, Any

import asyncclick as click

from orca.cli.arguments.name_completion import complete_service, complete_target
from orca.cli.arguments.time_option import Duration
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand
from orca.cli.replicas.logs import since_ms_of

if TYPE_CHECKING:
    from orca.model.events import NodeEvent
    from orca.model.observation import NodeSilence


@subcommand(
    "events",
    argument("name", required=False, metavar="[SERVICE|REPLICA]", shell_complete=complete_target),
    option("--follow", "-f", "is_followed", is_flag=True, help="Follow new events."),
    option(
        "--service",
        "service",
        metavar="NAME",
        shell_complete=complete_service,
        help="Filter by service (same as the argument).",
    ),
    option("--cluster", "is_of_cluster", is_flag=True, help="Show gossip events: membership changes and user events."),
    option("--local", "is_here", alias="--here", is_flag=True, help="Show only events of the connected node."),
    option(
        "--limit",
        "-n",
        type=click.IntRange(0, 10_000),
        default=50,
        help="Number of recent events to show.",
        show_default=True,
    ),
    option(
        "--since",
        "since_s",
        type=Duration(),
        metavar="DURATION",
        help="Show only events newer than this, such as 5m or 2h.",
    ),
    more=(
        "Events from all nodes are merged by time and deduplicated. Unreachable nodes are reported. --follow with "
        "--json prints one JSON object per line."
    ),
    examples=["orca events web --since 30m"],
)
async def events_command(  # noqa: PLR0913, PLR0917 - one parameter per option
    session: Session,
    name: str | None,
    service: str | None,
    is_of_cluster: bool,
    is_here: bool,
    is_followed: bool,
    limit: int,
    since_s: float | None,
) -> None:
    """Print events."""
    from orca.cli.output import response_tables
    from orca.commands.events import follow_events, list_events
    from orca.errors import InvalidRequestError

    if name and service and name != service:
        raise InvalidRequestError(f"conflicting services {name!r} and {service!r}; specify only one")
    if is_of_cluster and (name or service):
        raise InvalidRequestError("--cluster cannot be combined with a service")
    console = session.console
    width = console.width if console.is_terminal else 0

    def show(event: NodeEvent) -> None:
        if console.as_json:
            console.data(event, is_streamed=True)
            return
        console.line(*response_tables.event_line(event, width))
        console.out.flush()

    def tell(silence: NodeSilence) -> None:
        console.problem(f"some events are missing: {response_tables.unreachable_text(silence)}", "yellow")

    async with session.client() as client:
        about: dict[str, Any] = {"name": name or service, "is_of_cluster": is_of_cluster, "is_here": is_here}
        since_ms = since_ms_of(since_s)
        if is_followed:
            await follow_events(client, show, limit=limit, since_ms=since_ms, told=tell, **about)
            return
        reply = await list_events(client, limit=max(limit, 1), since_ms=since_ms, **about)
    if console.as_json:
        console.data(reply)
        return
    for one in reply.silent:
        tell(one)
    for event in reply.events:
        console.line(*response_tables.event_line(event, width))
