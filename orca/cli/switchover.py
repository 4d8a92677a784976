"""`orca switchover`: change the primary of a replicated database."""

from orca.cli.name_completion import complete_service
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand
from orca.cli.time_option import Duration

_POLL_S = 0.2
_TIMEOUT_S = 180


@subcommand(
    "switchover",
    argument("service", shell_complete=complete_service),
    option("--to", metavar="NODE", help="The standby's node. Default: any."),
    option("--accept-loss", is_flag=True, help="If the primary is gone, promote a standby that may lack commits."),
    option("--timeout", "timeout_s", type=Duration(), help="Stop waiting after this time (3m); the change continues."),
    more=(
        "Updates, drains and failures change the primary by themselves. --accept-loss is only for a database that "
        "waits for a host that will not return. Power that host off first. The other copies are set aside."
    ),
    examples=["orca switchover shop/db --to n2"],
)
async def switchover_command(
    session: Session, service: str, to: str | None, accept_loss: bool, timeout_s: float | None
) -> int:
    """Make a standby the primary, and wait until it serves."""
    import trio

    from orca.cli.postgres_output import unreplicated_line
    from orca.cli.text_layout import clean
    from orca.commands.name_resolution import resolve_service
    from orca.errors import NotAvailableError
    from orca.model.ids import display_name
    from orca.model.postgres import PostgresRole, SwitchoverRequest

    async with session.client() as client:
        found = resolve_service(service, (await client.services()).services)
        if found.postgres is not None and found.postgres.unreplicated:
            session.console.warning(unreplicated_line(display_name(found.id), found.postgres).removeprefix("! "))
        reply = await client.switch_over(found.id, SwitchoverRequest(to=to, accept_loss=accept_loss))
        name, deadline = display_name(found.id), trio.current_time() + (timeout_s or _TIMEOUT_S)
        while True:
            view = (await client.service(found.id)).service.postgres
            if view is not None and view.primary == reply.node:
                is_up = any(one.node == reply.node and one.role is PostgresRole.PRIMARY for one in view.members)
                if not view.problem or (reply.is_forced and is_up):
                    break
            is_decided = view and found.postgres and view.epoch > found.postgres.epoch and view.primary != reply.node
            if is_decided or trio.current_time() > deadline:
                why = "it has not started" if view is None else view.problem or "another member is the primary"
                raise NotAvailableError(f"{name} did not switch over to {reply.node_name}: {why}", hint="see orca ps")
            await trio.sleep(_POLL_S)
    if session.console.as_json:
        session.console.data(reply)
        return 0
    session.console.line(clean(f"the primary of {name} is on {reply.node_name}"), "green")
    if reply.is_forced:
        session.console.line("commits that only other members had are lost; their copies are set aside", "yellow")
    if view.problem:
        session.console.line(clean(view.problem), "yellow")
    return 0
