"""`orca login`, `logout` and `whoami`. A session of single sign-on is saved as the token of a context."""

import os
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.client import NodeAddress, NodeClient
    from orca.client.contexts import Contexts, SavedContext
    from orca.commands.sso_redirect import RedirectReceiver
    from orca.model.access.sso import AuthorizationReply, SignInReply


@subcommand(
    "login",
    argument("address", required=False, metavar=""),
    option("--no-open", is_flag=True, help="Print the link without opening a browser."),
    option("--force", "-f", "is_forced", is_flag=True, help="Replace an API token that the context has saved."),
    more=(
        "The session is saved in the current context. Without a browser on this host, open the link on another one, "
        "and paste the address at which it ends. For image registries, see `orca registry login`."
    ),
    examples=["orca login", "orca login --context prod --no-open"],
)
async def login_command(session: Session, address: str | None, no_open: bool, is_forced: bool) -> None:
    """Sign in through the cluster's provider, and save the session."""
    from orca.cli.output.text_layout import clean
    from orca.client import Credentials, open_client
    from orca.errors import ConflictError, InvalidRequestError, OrcaError
    from orca.model.access.api_token import is_session_token
    from orca.model.units import format_duration

    if address is not None:  # as in `docker login REGISTRY`
        raise InvalidRequestError(
            "`orca login` takes no address; it signs in to the current context",
            hint="save a cluster with `orca context add`, or log in to a registry with `orca registry login`",
        )
    saved = _saved_context(session)
    if saved.token and not is_session_token(saved.token) and not is_forced:
        raise ConflictError(
            f"context {session.context} has an API token, which would be lost",
            hint="add another context for signing in, or use --force",
        )

    ca_file = session.ca_file or ""
    node, authorization = await _begin(saved, ca_file)
    async with open_client(node, credentials=Credentials(ca_file=ca_file)) as client:
        reply = await _finish(session.console, client, authorization, opens=not no_open)
    _save_token(session, saved, reply.token)

    if is_session_token(saved.token):
        with suppress(OrcaError):  # the replaced session has usually expired
            async with open_client(node, credentials=Credentials(token=saved.token, ca_file=ca_file)) as client:
                await client.about_sso.sign_out()

    rights = f"{reply.role.value} of {', '.join(reply.projects) or 'all projects'}"
    session.console.result(
        {"actor": reply.actor, "role": reply.role, "projects": reply.projects, "ttl_s": reply.ttl_s},
        clean(f"signed in to {session.context} as {reply.actor}, {rights}, for {format_duration(reply.ttl_s)}"),
    )


@subcommand("logout", confirm="End your session?", examples=["orca logout"])
async def logout_command(session: Session) -> None:
    """Revoke the context's session and forget it."""
    from orca.errors import NotAvailableError, NotFoundError, OrcaError, UnauthorizedError
    from orca.model.access.api_token import is_session_token

    saved = _saved_context(session)
    if not is_session_token(saved.token):
        raise NotFoundError(f"context {session.context} has no session from `orca login`")

    # The token is forgotten in any case: over SSH, it would keep an admin out of a cluster that has no quorum.
    _save_token(session, saved, "")
    try:
        async with session._replace(token=saved.token).client() as client:
            await client.about_sso.sign_out()
    except UnauthorizedError:
        session.console.note("the session had already ended")
    except OrcaError as error:
        raise NotAvailableError(
            f"removed the session from this host, but cannot revoke it: {error.message}",
            hint="it stays valid until it expires, or until an admin revokes it with `orca token revoke`",
        ) from error
    session.console.result({"signed_out": session.context}, f"signed out of {session.context}")


@subcommand("whoami", examples=["orca whoami", "orca whoami --context prod --json"])
async def whoami_command(session: Session) -> None:
    """Show the caller as the cluster sees it."""
    from orca.cli.output.text_layout import clean

    async with session.client() as client:
        reply = await client.about_sso.identity()

    console = session.console
    if console.as_json:
        context = session.context or None
        console.data({"actor": reply.actor, "role": reply.role, "projects": reply.projects, "context": context})
        return

    where = f", in context {session.context}" if session.context else ""
    console.line(clean(f"{reply.actor}, {reply.role.value} of {', '.join(reply.projects) or 'all projects'}{where}"))


def _saved_context(session: Session) -> SavedContext:
    from orca.errors import InvalidRequestError

    if session.failover is None:
        raise InvalidRequestError(
            "a session is saved in a context, but none is in use",
            hint="run `orca context add NAME https://HOST:PORT`, and pass --context NAME, outside `orca shell`; "
            "for an image registry, see `orca registry login`",
        )
    return session.failover.saved


def _save_token(session: Session, expected: SavedContext, token: str) -> None:
    from msgspec.structs import replace

    from orca.client.contexts import ContextStore
    from orca.errors import ConflictError

    def edit(contexts: Contexts) -> None:
        found = contexts.find(session.context)
        # Signing in can take minutes. Meanwhile the name may have been given to another cluster or token.
        if found is None or (found.node, found.token) != (expected.node, expected.token):
            raise ConflictError(f"another command has changed context {session.context}", hint="run this one again")
        contexts.contexts[session.context] = replace(found, token=token)

    ContextStore(session.console.environ).change(edit)


async def _begin(saved: SavedContext, ca_file: str) -> tuple[NodeAddress, AuthorizationReply]:
    """Begin on the first node that can. The context's own search for a node needs a valid token."""
    from orca.client import Credentials, open_client, parse_address
    from orca.errors import NodeUnreachableError, NotAvailableError, OrcaError, PeerProtocolError
    from orca.model.access.sso import CLI_REDIRECT_URI

    errors: list[OrcaError] = []
    for candidate in saved.candidates:
        node = parse_address(candidate.address)
        try:
            async with open_client(node, credentials=Credentials(ca_file=ca_file)) as client:
                authorization = await client.about_sso.begin(CLI_REDIRECT_URI)
        except (NodeUnreachableError, NotAvailableError) as error:
            errors.append(error)
        else:
            if not authorization.url.startswith(("https://", "http://")):  # other schemes start local programs
                raise PeerProtocolError(f"{node} sent a link that is not a web address")
            return node, authorization

    responses = [error for error in errors if not isinstance(error, NodeUnreachableError)]
    raise (responses or errors)[0]


async def _finish(
    console: Console, client: NodeClient, authorization: AuthorizationReply, *, opens: bool
) -> SignInReply:
    """Send the user to the provider, and exchange the code with which they return."""
    from orca.cli.browser import open_in_browser
    from orca.cli.output.text_layout import clean
    from orca.client.task_scope import task_scope
    from orca.commands.sso_redirect import RedirectReceiver
    from orca.model.access.sso import CLI_PORT, CLI_REDIRECT_URI, SignInRequest

    receiver = RedirectReceiver(authorization.state)
    async with task_scope() as nursery:
        if not await receiver.listen(nursery):
            console.warning(f"port {CLI_PORT} is in use, so you will have to paste the address")
        nursery.start_soon(_read_pasted_address, console, receiver)

        console.note("Sign in with this link:")
        if console.as_json:
            console.data({"url": authorization.url}, is_streamed=True)
        else:
            console.line(clean(authorization.url))
            console.out.flush()
        console.note("If the browser ends at a localhost page that does not load, paste that page's address here.")
        if opens:
            nursery.start_soon(open_in_browser, console, authorization.url)

        code = await receiver.code()
        request = SignInRequest(
            redirect_uri=CLI_REDIRECT_URI, secret=authorization.secret, state=authorization.state, code=code
        )
        return await client.about_sso.finish(request)


async def _read_pasted_address(console: Console, receiver: RedirectReceiver) -> None:
    """Offer each line of input to `receiver`. This uses no thread, which would go on to take the shell's next line."""
    import trio

    pending = b""
    with suppress(OSError, AttributeError):  # the input is closed or is a file, so nobody can paste
        while True:
            await trio.lowlevel.wait_readable(sys.stdin.fileno())
            chunk = os.read(sys.stdin.fileno(), 4096)
            *lines, pending = (pending + (chunk or b"\n")).split(b"\n")
            for line in lines:
                if line.strip() and not receiver.offer(line.decode(errors="replace")):
                    console.warning("that is not the result of this sign-in; paste the whole localhost address")
            if not chunk:
                return
