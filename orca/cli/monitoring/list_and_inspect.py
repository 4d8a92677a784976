"""The `orca ls` and `orca inspect` commands. They need no event loop, so they start fast."""

import asyncclick as click

from orca.cli.arguments.name_completion import complete_resource, complete_service
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand


@subcommand(
    "ls",
    argument("names", nargs=-1, metavar="[SERVICE]...", shell_complete=complete_service),
    option("--project", metavar="PROJECT", help="List only services of this project."),
    more="--quiet prints only the names.",
    is_plain=True,
    examples=["orca ls --project shop"],
)
async def ls_command(session: Session, names: tuple[str, ...], project: str | None) -> None:
    """List services."""
    import msgspec

    from orca.cli.output import response_tables
    from orca.commands.name_resolution import select_services
    from orca.model.ids import display_name

    console = session.console
    reply = await session.reads().services()
    services = select_services(names, reply.services, project)
    if console.as_json:
        failover = tuple(view for view in reply.failover if any(one.project == view.project for one in services))
        console.data(msgspec.structs.replace(reply, services=services, failover=failover))
    elif console.is_quiet:
        for service in services:
            console.line(display_name(service.id))
    elif services:
        response_tables.services_table(services, reply.observation.at_ms, console)
    else:
        console.line(f"no services in project {project}" if project else "no services; try: orca deploy service.toml")


@subcommand(
    "inspect",
    argument("names", nargs=-1, required=True, metavar="NAME...", shell_complete=complete_resource),
    option("--type", "kind", type=click.Choice(("service", "replica", "node")), help="Look only for this type."),
    more=(
        "Prints a JSON array with one object per NAME. A service includes its spec. A service takes precedence over a "
        "node with the same name."
    ),
    is_plain=True,
    examples=["orca inspect shop/web"],
)
async def inspect_command(session: Session, names: tuple[str, ...], kind: str | None) -> None:
    """Print details as JSON."""
    import msgspec

    from orca.commands.inspection import describe, find_resource

    reads = session.reads()
    status = await reads.status()
    resources = [find_resource(name, status, kind) for name in names]
    found = [await describe(reads, one) for one in resources]
    if session.console.as_json:
        session.console.data(found)
    else:
        session.console.line(msgspec.json.format(msgspec.json.encode(found), indent=2).decode())
