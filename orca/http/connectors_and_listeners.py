"""TCP and Unix socket connectors and listeners for trio."""

import contextlib
import os
import socket
import stat
from collections.abc import Awaitable, Callable, Iterator
from typing import Final

import trio

from orca.errors import AddressInUseError

type Connect = Callable[[], Awaitable[trio.abc.Stream]]
"""Opens a connection. Raises OSError on failure."""

UNIX_PATH_BYTES_MAX: Final = 107
"""Capacity of `sockaddr_un`, excluding the terminating NUL."""
LISTEN_BACKLOG: Final = 128


def tcp_connector(host: str, port: int, *, timeout_s: float = 5.0) -> Connect:
    """Return a connector for `host`:`port`. A timeout raises OSError."""

    async def connect() -> trio.abc.Stream:
        try:
            with trio.fail_after(timeout_s):
                return await trio.open_tcp_stream(host, port)
        except trio.TooSlowError as error:
            raise TimeoutError(f"connecting to {host}:{port} timed out after {timeout_s:g} s") from error

    return connect


def unix_connector(path: str, *, timeout_s: float = 5.0) -> Connect:
    """Return a connector for the Unix socket at `path`. A timeout raises OSError."""

    async def connect() -> trio.abc.Stream:
        with short_socket_path(path) as short:
            try:
                with trio.fail_after(timeout_s):
                    return await trio.open_unix_socket(short)
            except trio.TooSlowError as error:
                raise TimeoutError(f"connecting to {path} timed out after {timeout_s:g} s") from error

    return connect


async def listen_unix(path: str) -> trio.SocketListener:
    """Listen on a Unix socket that only its owner can use (mode 0600), replacing a stale socket.

    Raises `AddressInUseError` if another process is listening or `path` is not a socket.
    """
    with short_socket_path(path) as short:
        await _clear_stale(path, short)
        listening = trio.socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            # Set the mode before binding, so that other users can never connect.
            os.fchmod(listening.fileno(), 0o600)
            await listening.bind(short)
            os.chmod(short, 0o600)  # noqa: PTH101
            listening.listen(LISTEN_BACKLOG)
        except BaseException:
            listening.close()
            raise
    return trio.SocketListener(listening)


async def _clear_stale(path: str, short: str) -> None:
    try:
        mode = os.lstat(short).st_mode
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(mode):
        raise AddressInUseError(f"cannot listen on {path}: it exists and is not a socket")
    try:
        with trio.fail_after(2):
            stream = await trio.open_unix_socket(short)
    except ConnectionRefusedError:
        os.unlink(short)  # noqa: PTH108
    except (OSError, trio.TooSlowError) as error:
        raise AddressInUseError(f"the Unix socket {path} exists and cannot be checked: {error}") from error
    else:
        await stream.aclose()
        raise AddressInUseError(f"another process is listening on the Unix socket {path}")


@contextlib.contextmanager
def short_socket_path(path: str) -> Iterator[str]:
    """Yield a name for `path` that fits a socket address, using its directory's descriptor if it is too long."""
    if len(os.fsencode(path)) <= UNIX_PATH_BYTES_MAX or not hasattr(os, "O_PATH"):  # macOS lacks it
        yield path
        return
    directory = os.open(os.path.dirname(path), os.O_PATH | os.O_DIRECTORY)  # noqa: PTH120
    try:
        yield f"/proc/self/fd/{directory}/{os.path.basename(path)}"  # noqa: PTH119
    finally:
        os.close(directory)
