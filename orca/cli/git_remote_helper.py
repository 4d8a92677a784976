"""`git-remote-orca`: the git remote helper for URLs such as `orca::shop`.

Pushes use the same context or node as `orca`. The URL names a project, optionally preceded by a node address:
`orca::https://10.0.0.5:6880/shop`. Git's HTTP helper does the transfer. It supports neither Unix sockets nor
certificates that identify a node, so it connects to a local relay in this process, which adds the credentials. A secret
in the relay's path keeps other local users out.
"""

import os
import secrets
import sys
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Final

import trio

from orca.cli.interrupt import exit_on_interrupt
from orca.cli.operating_system import exit_unless_unix, name_process
from orca.cli.output.console import Console
from orca.cli.parser_and_dispatch import Session, first_error, report_error
from orca.client.retrying_caller import Caller
from orca.client.ssh import MAY_PROMPT
from orca.errors import InvalidRequestError, NotFoundError, OrcaError
from orca.host.child_processes import run_program
from orca.http import HttpStream, Request, Response, StreamResponse, serve_http
from orca.model.git.push import OBJECT_FORMAT_HEADER
from orca.version import VERSION

CHUNK_TIMEOUT_S: Final = 300.0
"""Timeout for one chunk of a push. Git on the node processes each chunk as it arrives."""
BODY_BYTES_MAX: Final = 2**40
_PASSED_ON: Final = frozenset({"accept", "content-type"})
_FORM: Final = "orca::PROJECT or orca::ADDRESS/PROJECT, such as orca::https://10.0.0.5:6880/shop"


def parse_remote(text: str) -> tuple[str | None, str]:
    """Return the node address (None for the default node) and the project. Raises InvalidRequestError."""
    node, _, project = text.rpartition("/")
    if not project or text.startswith("orca:"):
        raise InvalidRequestError(f"invalid Orca remote {text!r}: expected {_FORM}")
    return node or None, project


class Relay:
    """Relay that forwards requests under `/SECRET` to the node."""

    def __init__(self, node: Caller, object_format: str) -> None:
        self._node = node
        self._object_format = object_format
        self._way = f"/{secrets.token_urlsafe(24)}"

    def address(self, port: int, project: str) -> str:
        """Return the relay URL for `project`."""
        return f"http://127.0.0.1:{port}{self._way}/v1/git/{project}"

    async def handle(self, request: Request) -> StreamResponse:
        """Forward `request` and stream the node's response."""
        way, target = request.target[: len(self._way)], request.target[len(self._way) :]
        if not secrets.compare_digest(way.encode(), self._way.encode()):
            raise NotFoundError("not found")
        fields = tuple(one for one in request.headers if one[0] in _PASSED_ON)
        # Git's name stays first, because the node formats errors for it.
        fields = (*fields, ("user-agent", f"{request.header('user-agent') or 'git/0'} orca/{VERSION}"))
        fields = (*fields, (OBJECT_FORMAT_HEADER, self._object_format))
        body = request.chunks(BODY_BYTES_MAX) if request.has_body else b""
        async with AsyncExitStack() as stack:
            answer = await stack.enter_async_context(self._node.open(request.method, target, headers=fields, body=body))
            # On 401 git would prompt for a username and password, which Orca does not use.
            status = 403 if answer.status == 401 else answer.status
            kept = tuple(one for one in answer.headers if one[0] in {"content-type", "cache-control"})
            return StreamResponse(status=status, headers=kept, content=_chunks(answer, stack.pop_all()))


@asynccontextmanager
async def _chunks(answer: HttpStream, held: AsyncExitStack) -> AsyncGenerator[AsyncIterator[bytes]]:
    async with held:
        yield answer.chunks()


def _error_response(_: Request | None, error: Exception) -> Response:
    """Render an error as plain text, which git shows to the user."""
    known = first_error(error)
    if not isinstance(known, OrcaError):
        raise error
    text = f"{known.message}\n" + (f"hint: {known.hint}\n" if known.hint else "")
    return Response(status=known.http_status, headers=(("content-type", "text/plain"),), body=text.encode())


async def _warn_of_lfs(console: Console) -> None:
    """Explain the error with which the pre-push hook of git-lfs stops a push before the node sees it."""
    tracked = await run_program(["git", "ls-files", "--", ":(top,attr:filter=lfs)"])
    if tracked.stdout:
        console.warning("a push carries no Git LFS files; if git-lfs stops this one, repeat it with --no-verify")


async def push(session: Session, remote: str, project: str) -> int:
    """Run git's HTTP helper against the relay and return its exit code."""
    address = session.address()
    credentials = session.credentials()
    node = Caller(address, CHUNK_TIMEOUT_S, connect=credentials.connector(address), headers=credentials.headers)
    object_format = await run_program(["git", "rev-parse", "--show-object-format"])
    relay = Relay(node, "sha256" if object_format.stdout.strip() == b"sha256" else "sha1")
    await _warn_of_lfs(session.console)
    async with trio.open_nursery() as nursery:
        serve = partial(serve_http, handler=relay.handle, on_error=_error_response)
        listeners = await nursery.start(partial(trio.serve_tcp, serve, 0, host="127.0.0.1"))
        port = listeners[0].socket.getsockname()[1]
        count = int(os.environ.get("GIT_CONFIG_COUNT", "0"))
        no_proxy = {
            "GIT_CONFIG_COUNT": str(count + 1),
            f"GIT_CONFIG_KEY_{count}": "http.proxy",
            f"GIT_CONFIG_VALUE_{count}": "",
        }
        command = ["git", "remote-http", remote, relay.address(port, project)]
        done = await trio.run_process(command, stdin=None, check=False, env={**os.environ, **no_proxy})
        nursery.cancel_scope.cancel()
    return done.returncode


def main() -> None:
    """Run `git-remote-orca REMOTE ADDRESS`."""
    exit_unless_unix()
    name_process()
    exit_on_interrupt()
    console = Console()
    try:
        if len(sys.argv) != 3:
            raise InvalidRequestError(
                f"this program is run by git; use `git remote add orca URL`, where URL is {_FORM}"
            )
        node, project = parse_remote(sys.argv[2])
        MAY_PROMPT.set(True)
        code = trio.run(push, Session(console, node).in_context(), sys.argv[1], project)
    except Exception as error:
        known = first_error(error)
        if not isinstance(known, OrcaError):
            raise
        code = report_error(known, console)
    sys.exit(code)


if __name__ == "__main__":
    main()
