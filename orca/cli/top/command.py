"""The `orca top` command."""

import sys

import asyncclick as click

from orca.cli.parser_and_dispatch import Session, argument, subcommand

_HOW = (
    "Shows services, nodes, alerts, events, logs and resource usage. `routes` starts in the traffic view: requests, "
    "errors and latency. Press `?` for the keys. Changes ask for confirmation and require the usual permissions."
)


@subcommand(
    "top",
    argument("view", required=False, type=click.Choice(["routes"]), metavar="[routes]"),
    more=_HOW,
    examples=["orca top routes"],
)
def top_command(session: Session, view: str | None) -> int:
    """Run the dashboard."""
    from orca.errors import InvalidRequestError

    console = session.console
    if console.as_json:
        raise InvalidRequestError("orca top does not support --json", hint="orca status --json")
    if not (sys.stdin.isatty() and console.is_terminal):
        raise InvalidRequestError("orca top requires a terminal", hint="orca status")
    if console.environ.get("TERM", "") in {"", "dumb"}:
        term = console.environ.get("TERM", "")
        raise InvalidRequestError(
            f"this terminal does not support cursor movement (TERM is {term!r})", hint="orca status"
        )

    from orca.cli.shell import export_credentials, fetch_cluster_state
    from orca.cli.top.driver import Dashboard
    from orca.client import open_client, parse_address

    export_credentials(session)
    address = str(session.address())
    fetch_cluster_state(session, address)  # report an unreachable node like any other command
    dashboard = Dashboard(
        address,
        open_client=lambda where: open_client(parse_address(where), timeout_s=5, credentials=session.credentials()),
        ask=lambda where: fetch_cluster_state(session, where),
        shows_traffic=view == "routes",
        is_coloured=not console.environ.get("NO_COLOR"),
    )
    return dashboard.run()
