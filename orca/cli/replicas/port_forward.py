"""`orca forward`: forward a local port to a service."""

from orca.cli.arguments.name_completion import complete_target
from orca.cli.parser_and_dispatch import Session, argument, subcommand


@subcommand(
    "forward",
    argument("name", metavar="SERVICE|REPLICA", shell_complete=complete_target),
    argument("ports", metavar="[LOCAL_PORT:]PORT"),
    more=(
        "Listens on 127.0.0.1 and forwards each connection to a ready replica. "
        "The port does not have to be declared in the service file. Press Ctrl-C to stop."
    ),
    examples=["orca forward db 5432", "orca forward web 8080:80"],
)
async def forward_command(session: Session, name: str, ports: str) -> None:
    """Forward a local port to a service."""
    from functools import partial

    import trio

    from orca.commands.exec import find_replica
    from orca.commands.port_forward import forward, parse_ports
    from orca.errors import AddressInUseError, OrcaError

    here, there = parse_ports(ports)
    console = session.console
    async with session.client() as client:
        find = partial(find_replica, client, name)
        await find()  # report a mistyped name now
        try:
            (listener,) = await trio.open_tcp_listeners(here, host="127.0.0.1")
        except OSError as error:
            raise AddressInUseError(
                f"cannot listen on local port {here}: {error.strerror or error}",
                hint=f"choose another local port: orca forward {name} {here + 1 if here < 65_535 else 8080}:{there}",
            ) from error
        console.line(f"forwarding 127.0.0.1:{here} to port {there} of {name}; press Ctrl-C to stop")
        console.out.flush()

        def tell(error: OrcaError) -> None:
            console.problem(f"failed to forward a connection: {error.message}", "yellow")

        await forward(client, find, there, listener, tell)
