"""`orca demo`: start a node, deploy a Wasm service and a container, cause a failure, recover and clean up.

Every step uses the public interface: `orca up` in a child process, service files, and requests through the proxy. The
failure is real: `docker kill` for the container or, without Docker, SIGKILL for the node.
"""

from functools import partial
from typing import TYPE_CHECKING, Final

import asyncclick as click

from orca.cli.interrupt import run_until_terminated
from orca.cli.parser_and_dispatch import Session, first_error, option, report_error, subcommand

if TYPE_CHECKING:
    from orca.cli.demos.steps import Demo

NODES_MAX: Final = 9
CLEAN_S_MAX: Final = 90.0


@subcommand(
    "demo",
    option("--keep", "is_kept", is_flag=True, help="Leave the node running and print how to reach it."),
    option("--port", type=click.IntRange(1, 65535), metavar="N", help="Proxy port (default: a free port)."),
    option(
        "--nodes",
        type=click.IntRange(1, NODES_MAX),
        default=1,
        metavar="N",
        help=f"Run N nodes (WebAssembly only) and kill one under load (default: 1, maximum: {NODES_MAX}).",
    ),
    option("--break", "is_broken", is_flag=True, help="Deploy failing services and show their alerts."),
    option("--tls", "in_tls", is_flag=True, help="Serve and request HTTPS using the ingress CA."),
    more=(
        "Uses only the loopback address and a temporary directory. Docker is optional. --json prints answers, "
        "healed_s and status; with --keep it adds node (api, process, directory, and end, the cleanup command)."
    ),
    examples=["orca demo --break"],
)
async def demo_command(
    session: Session, is_kept: bool, port: int | None, nodes: int, is_broken: bool, in_tls: bool
) -> int:
    """Run the selected demo. Its nodes have sessions of their own, so it must live to stop them."""
    run = partial(_run_demo, session, is_kept=is_kept, port=port, nodes=nodes, is_broken=is_broken, in_tls=in_tls)
    return await run_until_terminated(run)


async def _run_demo(
    session: Session, *, is_kept: bool, port: int | None, nodes: int, is_broken: bool, in_tls: bool
) -> int:
    from orca.cli.demos.node import DemoNode
    from orca.cli.demos.steps import Demo
    from orca.errors import InvalidRequestError

    if in_tls:
        from orca.cli.demos.tls import TlsDemo

        if nodes > 1 or is_broken or is_kept:
            raise InvalidRequestError("--tls cannot be combined with --nodes, --break or --keep")
        return await _run_single_node(session, TlsDemo(session, DemoNode(port), is_kept=False))
    if is_broken:
        from orca.cli.demos.alerts import AlertsDemo

        if nodes > 1 or is_kept:
            raise InvalidRequestError("--break cannot be combined with --nodes or --keep")
        return await _run_single_node(session, AlertsDemo(session, DemoNode(port), is_kept=False))
    if nodes > 1:
        return await _run_cluster(session, nodes, port, is_kept=is_kept)
    return await _run_single_node(session, Demo(session, DemoNode(port), is_kept=is_kept))


async def _run_single_node(session: Session, demo: Demo) -> int:
    """Run a single-node demo and clean up."""
    import trio

    from orca.errors import OrcaError

    is_done = False
    try:
        await demo.run()
        is_done = True
    except OrcaError as error:
        report_error(error, session.console)
        for line in demo.node.last_log_lines():
            session.console.problem(f"  node | {line}")
    finally:
        # Also runs on Ctrl-C: nothing may outlive the demo.
        with trio.CancelScope(shield=True), trio.move_on_after(CLEAN_S_MAX):
            await (demo.keep() if demo.is_kept and is_done else demo.clean())
    return 0 if is_done else 1


async def _run_cluster(session: Session, count: int, port: int | None, *, is_kept: bool) -> int:
    """Run the multi-node demo and clean up."""
    import trio

    from orca.cli.cluster.nodes_and_gossip import show_nodes
    from orca.cli.demos.multi_node import DemoCluster
    from orca.cli.demos.steps import make_narrator
    from orca.cli.output import response_tables
    from orca.errors import OrcaError

    console = session.console
    demo = DemoCluster(count, port, make_narrator(console))
    is_done = False
    try:
        status, nodes = await demo.run()
        is_done = True
        if not console.as_json and not console.is_quiet:
            console.line("")
            response_tables.status(status, console)
            console.line("")
            show_nodes(nodes, console)
    except* OrcaError as errors:  # nodes start concurrently, so their errors arrive in a group
        report_error(first_error(errors), console)
        for node in demo.nodes:
            for line in node.last_log_lines():
                console.problem(f"  {node.name} | {line}")
    finally:
        with trio.CancelScope(shield=True), trio.move_on_after(CLEAN_S_MAX):
            if is_kept and is_done:
                demo.keep()
            else:
                await demo.clean()
    if is_done and console.as_json:
        console.data({**demo.result, "status": status})
    return 0 if is_done else 1
