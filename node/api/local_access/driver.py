"""Identify the local user and process behind a connection to the API."""

import grp
import os
import pwd
import select
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import trio

from node.api.local_access.client_socket import Endpoint, find_socket
from node.api.local_access.policy import ABANDONED, UNIDENTIFIED, LocalClient, admit_unless_relay, decide
from node.api.local_access.processes import ProcessFinder, unix_client
from orca.errors import InvalidConfigError

LOOKUPS_MAX: Final = 2
"""Concurrent lookups, so that a flood of connections cannot take the threads that the store needs."""
DOUBTS_KEPT: Final = 5
CLIENT_WAITS_S: Final = (0.05, 0.15, 0.3, 0.5)
"""The pauses between the lookups of a program that has a client of its own."""


class LocalAccess:
    """Admits root, `owner_uid` and the members of `admin_group`, which may be empty, or else every user."""

    def __init__(self, owner_uid: int, admin_group: str, *, admits_everyone: bool = False) -> None:
        """Raises InvalidConfigError if the group does not exist."""
        self._admin_uids = frozenset({0, owner_uid})
        self._admin_group = admin_group
        self._admin_gid = _group_id(admin_group) if admin_group else None
        self._processes = ProcessFinder()
        self._admits_everyone = admits_everyone
        self._limiter = trio.CapacityLimiter(LOOKUPS_MAX)
        self._unix_limiter = trio.CapacityLimiter(LOOKUPS_MAX)  # a flood on the port must not lock root out
        self.doubts = deque[str](maxlen=DOUBTS_KEPT)
        """The latest admitted clients that might have been relays."""

    @property
    def hint(self) -> str:
        """How a local user gets access without a token."""
        if self._admin_group:
            return f"on the host, use sudo or join the admin group: `sudo usermod -aG {self._admin_group} $USER`"
        return "on the host, use sudo, or set `[api] admin_group` to one of your groups and restart the node"

    async def identify(self, connection: trio.socket.SocketType) -> LocalClient:
        """Return the client of an accepted TCP connection."""
        return await _outlast_its_clients(connection, partial(self._look_up_tcp, connection))

    async def identify_unix(self, connection: trio.socket.SocketType, pid: int, uid: int) -> LocalClient:
        """Return the client of the unix socket, whose user the caller checks."""
        return await _outlast_its_clients(connection, partial(self._look_up_unix, pid, uid))

    async def _look_up_tcp(self, connection: trio.socket.SocketType) -> LocalClient:
        try:
            client, server = (Endpoint.parse(*end[:2]) for end in (connection.getpeername(), connection.getsockname()))
            found = await trio.to_thread.run_sync(
                self._identify, client, server, limiter=self._limiter, abandon_on_cancel=True
            )
            # This fails after a reset, when the client's port may already belong to another user's connection.
            connection.getpeername()
        except OSError:
            return UNIDENTIFIED
        return found

    async def _look_up_unix(self, pid: int, uid: int) -> LocalClient:
        try:
            process = await trio.to_thread.run_sync(unix_client, pid, uid, limiter=self._unix_limiter)
        except OSError:
            return UNIDENTIFIED
        return admit_unless_relay(f"uid {uid}", process)

    def remember_doubt(self, client: LocalClient, *, has_forwarded: bool) -> None:
        """Keep an admitted `client` for `orca doctor` if it might be a relay.

        One that `has_forwarded` a request was recognized only by its headers, which a visitor may be able to choose.
        """
        doubt = "has passed on a request" if has_forwarded else client.doubt
        text = f"{client.program} {doubt}"
        if doubt and not client.denial and text not in self.doubts:
            self.doubts.append(text)

    def _identify(self, client: Endpoint, server: Endpoint) -> LocalClient:
        found = find_socket(client, server)
        if found is None:
            return UNIDENTIFIED
        user, groups = _account(found.uid)
        is_admin_user = self._admits_everyone or found.uid in self._admin_uids or self._admin_gid in groups
        process = None
        if is_admin_user or self._admin_gid is not None:
            process = self._processes.holder_of(found)
            if find_socket(client, server) != found:  # its holder exited during the search
                process = None

        if self._admits_everyone and process is not None:
            return admit_unless_relay(user, process)
        return decide(user, found.uid, process, is_admin_user=is_admin_user, admin_gid=self._admin_gid)


async def _outlast_its_clients(
    connection: trio.socket.SocketType, look_up: Callable[[], Awaitable[LocalClient]]
) -> LocalClient:
    """Tell a forwarder from a script that happens to be serving something on loopback.

    A forwarder's visitor waits for the response. If the visitor hangs up instead, so does the forwarder. A program
    whose clients have gone, and which is still waiting, has therefore asked for itself.
    """
    first = await look_up()
    if not first.is_provisional:
        return first

    latest = first
    for pause_s in CLIENT_WAITS_S:
        if not latest.is_relay:
            break
        await trio.sleep(pause_s)
        latest = await look_up()

    poller = select.poll()
    poller.register(connection.fileno(), select.POLLRDHUP)
    return ABANDONED if poller.poll(0) else latest


def _account(uid: int) -> tuple[str, list[int]]:
    """Return the name and groups of `uid` in the user database; without an entry, its number and no groups."""
    try:
        entry = pwd.getpwuid(uid)
    except KeyError:
        return str(uid), []
    return entry.pw_name, os.getgrouplist(entry.pw_name, entry.pw_gid)


def _group_id(group: str) -> int:
    try:
        return int(group) if group.isdecimal() else grp.getgrnam(group).gr_gid
    except KeyError, ValueError:
        raise InvalidConfigError(
            f"api.admin_group is {group!r}, but this host has no such group",
            hint="create it with `sudo groupadd`, or correct the setting",
        ) from None
