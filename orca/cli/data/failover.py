"""`orca switchover`: change the owner of a project that fails over, or the primary of a replicated database."""

from typing import TYPE_CHECKING

from orca.cli.arguments.name_completion import complete_service
from orca.cli.arguments.time_option import Duration
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.client.api import NodeClient
    from orca.model.failover.views import FailoverView
    from orca.model.postgres import SwitchoverRequest
    from orca.model.services.views import ServiceView

_POLL_S = 0.2


@subcommand(
    "switchover",
    argument("service", metavar="PROJECT|SERVICE", shell_complete=complete_service),
    option("--to", metavar="NODE", help="The standby's node. Default: any."),
    option("--accept-loss", is_flag=True, help="If the owner or primary is gone, use a standby that may lack writes."),
    option("--yes", "-y", "is_sure", is_flag=True, help="Do not ask before a project accepts a loss."),
    option("--dry-run", "is_dry_run", is_flag=True, help="Only show the plan for a project."),
    option("--timeout", "timeout_s", type=Duration(), help="Stop waiting after this time (4m); the change continues."),
    more=(
        "Name a project that has `failover`, or a service that has `postgres`. If a database has the name of a "
        "project, write the project as NAME/. Drains, reboots and failures switch over by themselves. --accept-loss is "
        "only for data that waits for a host that will not return. Power that host off first. The other copies are set "
        "aside.\n\nA project that has only `history` is first copied to the node, without its earlier snapshots."
    ),
    examples=["orca switchover shop --to n2", "orca switchover shop/db --to n2"],
)
async def switchover_command(
    session: Session,
    service: str,
    to: str | None,
    accept_loss: bool,
    is_sure: bool,
    timeout_s: float | None,
    *,
    is_dry_run: bool = False,
) -> None:
    """Make a standby take over, and wait until it serves."""
    from orca.cli.confirmation import confirm_in_thread
    from orca.cli.output.plan_text import show_dry_run
    from orca.cli.output.text_layout import clean
    from orca.commands.switch_project import SWITCHOVER_S, resolve_switchover
    from orca.errors import InvalidRequestError
    from orca.model.failover.views import FailoverView
    from orca.model.postgres import SwitchoverRequest

    request = SwitchoverRequest(to=to, accept_loss=accept_loss)
    async with session.client() as client:
        found = resolve_switchover(service, await client.services())
        if is_dry_run:
            if not isinstance(found, FailoverView):
                raise InvalidRequestError(f"--dry-run needs a project, but {service} is a service")
            show_dry_run(await client.plan_project_switchover(found.project, request), session.console)
        elif isinstance(found, FailoverView):
            if accept_loss:
                await _confirm_loss(session, found, is_sure=is_sure)
            elif found.losses_of_a_move and to not in {found.owner, found.owner_name}:
                for loss in found.losses_of_a_move:
                    session.console.warning(clean(loss))
                if not is_sure:
                    await confirm_in_thread(session.console, "Switch over, without those files?")
            await _switch_project(session, client, found, request, timeout_s or SWITCHOVER_S)
        else:
            await _switch_database(session, client, found, request, timeout_s or SWITCHOVER_S)


async def _confirm_loss(session: Session, view: FailoverView, *, is_sure: bool) -> None:
    from orca.cli.confirmation import can_ask, confirm_in_thread
    from orca.errors import ConflictError, InvalidRequestError
    from orca.messages.failover import switchover_text

    if not view.has_owner_failed:
        raise ConflictError(f"the owner of {view.project} has not failed", hint="leave out --accept-loss")
    if is_sure:
        return
    loss = switchover_text(view, "a standby", accepts_loss=True).effect
    if not can_ask(session.console):
        raise InvalidRequestError(f"--accept-loss {loss}", hint="add --yes to confirm that")
    await confirm_in_thread(session.console, f"This {loss}. Is {view.owner_name} gone for good, and powered off?")


async def _switch_project(
    session: Session, client: NodeClient, found: FailoverView, request: SwitchoverRequest, timeout_s: float
) -> None:
    from orca.cli.output.text_layout import clean
    from orca.commands.switch_project import wait_for_switchover
    from orca.messages.failover import switchover_text

    reply = await client.switch_project(found.project, request)
    for warning in switchover_text(found, reply.node_name, accepts_loss=reply.is_forced).warnings:
        if warning not in found.losses_of_a_move:  # those were shown before the switchover began
            session.console.warning(warning)
    view = await wait_for_switchover(client, found, reply, timeout_s)
    if session.console.as_json:
        session.console.data(reply)
        return
    session.console.line(clean(f"the owner of {view.project} is {reply.node_name}"), "green")
    if reply.is_forced:
        session.console.line("writes that only other nodes had are lost; their copies are set aside", "yellow")
    if view.problem:
        session.console.line(clean(view.problem), "yellow")


async def _switch_database(
    session: Session, client: NodeClient, found: ServiceView, request: SwitchoverRequest, timeout_s: float
) -> None:
    import trio

    from orca.cli.output.text_layout import clean
    from orca.errors import NotAvailableError
    from orca.messages.move_warnings import unreplicated_text
    from orca.model.ids import display_name
    from orca.model.postgres import PostgresRole

    if found.postgres is not None and found.postgres.unreplicated:
        session.console.warning(clean(unreplicated_text(display_name(found.id), found.postgres)))
    reply = await client.switch_over(found.id, request)
    name, deadline = display_name(found.id), trio.current_time() + timeout_s
    while True:
        view = (await client.service(found.id)).service.postgres
        if view is not None and view.primary == reply.node:
            is_up = any(one.node == reply.node and one.role is PostgresRole.PRIMARY for one in view.members)
            if not view.problem or (reply.is_forced and is_up):
                break
        is_decided = view and found.postgres and view.epoch > found.postgres.epoch and view.primary != reply.node
        if is_decided and view and found.postgres and view.primary == found.postgres.primary:
            raise NotAvailableError(
                f"{name} did not switch over to {reply.node_name}: a standby did not report in time",
                hint="the primary starts again where it was; try again once `orca ps` shows healthy standbys",
            )
        if is_decided or trio.current_time() > deadline:
            why = "it has not started" if view is None else view.problem or "another member is the primary"
            raise NotAvailableError(f"{name} did not switch over to {reply.node_name}: {why}", hint="see orca ps")
        await trio.sleep(_POLL_S)
    if session.console.as_json:
        session.console.data(reply)
        return
    session.console.line(clean(f"the primary of {name} is on {reply.node_name}"), "green")
    if reply.is_forced:
        session.console.line("commits that only other members had are lost; their copies are set aside", "yellow")
    if view.problem:
        session.console.line(clean(view.problem), "yellow")
