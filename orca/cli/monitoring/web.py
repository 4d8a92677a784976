"""`orca web`: open the web dashboard with a one-time login link."""

from typing import TYPE_CHECKING

from orca.cli.parser_and_dispatch import Session, option, subcommand

if TYPE_CHECKING:
    from orca.client import NodeClient


@subcommand(
    "web",
    option("--no-open", is_flag=True, help="Print the link without opening a browser."),
    option("--direct", is_flag=True, help="Link to an HTTPS node itself instead of forwarding a local port."),
    option("--port", type=int, default=0, metavar="PORT", help="Local port to forward (default: any free port)."),
    more=(
        "The link works once, within two minutes, and signs the browser in with your role and projects. For an "
        "HTTPS node this command verifies the certificate against the cluster CA and forwards a local port to it "
        "until you press Ctrl-C. Use --direct if the browser trusts that CA. Over SSH it always forwards."
    ),
    examples=["orca web --no-open"],
)
async def web_command(session: Session, no_open: bool, direct: bool, port: int) -> None:
    """Print a login link, open it, and forward a local port if the browser cannot verify the node."""
    import trio

    from orca.commands.dashboard import find_dashboard, listen_locally, relay
    from orca.errors import InvalidRequestError

    if not 0 <= port <= 65_535:
        raise InvalidRequestError(f"invalid --port {port}: must be between 1 and 65535")
    console = session.console
    async with session.client() as client:
        dashboard = await find_dashboard(client, client.address, session.credentials())
        if direct and client.address.ssh is not None:
            raise InvalidRequestError("--direct does not apply: a browser cannot connect over SSH")
        if direct or dashboard.connect is None:
            if port:
                raise InvalidRequestError(f"--port does not apply: the browser connects directly to {dashboard.url}")
            await _show_link(session, client, dashboard.url, opens=not no_open)
            return
        async with await listen_locally(port) as listener, trio.open_nursery() as nursery:
            nursery.start_soon(relay, listener, dashboard.connect, lambda text: console.problem(text, "yellow"))
            local = f"http://127.0.0.1:{listener.socket.getsockname()[1]}"
            await _show_link(session, client, local, opens=not no_open)
            console.note(f"Forwarding {local} to {dashboard.url}. Press Ctrl-C to stop.")


async def _show_link(session: Session, client: NodeClient, base_url: str, *, opens: bool) -> None:
    from orca.cli.browser import open_in_browser

    login = await client.create_login_code()
    console = session.console
    url = f"{base_url}/ui#/login?code={login.code}"  # browsers do not send the fragment to servers or proxies
    if console.as_json:
        console.data({"url": url, "ttl_s": login.ttl_s})
    else:
        console.line(url)
    console.out.flush()
    console.note(f"The link works once and expires in {login.ttl_s} seconds.", "dim")
    if opens:
        await open_in_browser(console, url)
