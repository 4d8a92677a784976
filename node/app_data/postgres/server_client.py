"""Connect to a member's server, or to its primary, in whichever way their owner has left open."""

import itertools
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from node.app_data.postgres import statements
from node.app_data.postgres.protocol import Contact, Server
from node.app_data.postgres.shell import Result, Shell
from node.app_data.postgres.statements import Login
from orca.model.postgres import WalPosition

LIMIT_S: Final = 60
CHECKPOINT_LIMIT_S: Final = 3600
_TIMED_OUT: Final = frozenset({124, 143})
"""The exit codes of GNU's and BusyBox's `timeout`."""


class Inspection(NamedTuple):
    """The fields of an `Observation` that come from the server."""

    contact: Contact
    error: str = ""
    server: Server | None = None
    position: WalPosition | None = None
    progress: str = ""


class _Response(NamedTuple):
    contact: Contact
    output: str
    login: Login | None = None


class ServerClient:
    """Tries the login that worked last, then other databases and kinds of connection, then another superuser."""

    def __init__(self, shell: Shell, superuser: str, database: str) -> None:
        self._shell = shell
        self._default_superusers = (superuser or "postgres", "postgres")
        self._default_databases = ("postgres", database or superuser or "postgres")
        self._superusers: tuple[str, ...] = ()
        self._databases: tuple[str, ...] = ()
        self._preferred = Login("postgres")
        self._trust = trio.Lock()
        self._is_new = False
        self._has_started = False

    def expect_new_server(self) -> None:
        """Require one ordinary login. Some settings break those, but neither replication nor `pg_isready`."""
        self._is_new, self._has_started = True, False

    async def inspect(self, *, commits: bool, attempt: int) -> Inspection:
        """Query the server as a new client. A later `attempt` avoids the database of an earlier one, which may wait."""
        if not self._has_started:
            started = await self._shell.run("has_started")
            if started.code:
                return Inspection(Contact.DOWN, progress=started.output[:24])
            self._has_started = True
        if self._is_new and (failure := await self._try_ordinary_login()) is not None:
            return failure
        response = await self._run(lambda login: statements.inspection(login, commits=commits), attempt=attempt)
        if response.login is None:
            self._has_started = response.contact is not Contact.DOWN
            return Inspection(response.contact, statements.error_of(response.output))
        server, position = statements.parse_inspection(response.output)
        self._superusers, self._databases = server.superusers, server.databases
        if response.login.user:
            server = replace(server, is_role_broken=True)
        return Inspection(Contact.RESPONDS, server=server, position=position)

    async def execute(self, sql: str, limit_s: int = LIMIT_S) -> str:
        """Run statements on the local server. Return why that failed, or an empty string."""
        response = await self._run(lambda _: sql, limit_s=limit_s)
        return "" if response.login is not None else statements.error_of(response.output) or "no response"

    async def ask_primary(self, host: str, epoch: int, sql: str, attempt: int = 0) -> tuple[Contact, str]:
        """Run statements on the primary, and return their output."""
        if (contact := await self._ping(host)) is not Contact.REJECTS:
            return contact, ""
        response = await self._run(lambda _: statements.on_primary(epoch, sql), host=host, attempt=attempt)
        return response.contact, response.output

    async def _try_ordinary_login(self) -> Inspection | None:
        response = await self._run(lambda _: "", only_ordinary=True)
        if response.login is None and "too many clients" not in response.output:
            return Inspection(response.contact, statements.error_of(response.output))
        self._is_new = False
        return None

    async def _run(
        self,
        sql: Callable[[Login], str],
        *,
        host: str = "",
        attempt: int = 0,
        limit_s: int = LIMIT_S,
        only_ordinary: bool = False,
    ) -> _Response:
        first, *others = self._logins(attempt, only_ordinary=only_ordinary)
        failure = await self._psql(first, sql, host, limit_s)
        if not failure.code:
            return _Response(Contact.RESPONDS, failure.output, first)
        contact = Contact.PENDING if failure.code in _TIMED_OUT else await self._ping(host)
        if contact is not Contact.REJECTS:
            return _Response(contact, failure.output)
        for login in others:
            if not (result := await self._psql(login, sql, host, limit_s)).code:
                if not only_ordinary:
                    self._preferred = Login(login.database)
                return _Response(Contact.RESPONDS, result.output, login)
        found = None if host else await self._run_as_owner([first, *others], sql, limit_s)
        return found or _Response(await self._ping(host), failure.output)

    async def _run_as_owner(self, logins: list[Login], sql: Callable[[Login], str], limit_s: int) -> _Response | None:
        users = list(dict.fromkeys((*self._superusers, *self._default_superusers)))
        async with self._trust:
            await self._shell.run("trust", *(user.replace('"', '""') for user in users if user.isprintable()))
            found = None
            for user, login in itertools.product(users, logins):
                if not (result := await self._psql(login._replace(user=user), sql, "", limit_s)).code:
                    found = _Response(Contact.RESPONDS, result.output, login._replace(user=user))
                    break
            await self._shell.run("trust")
        return found

    def _logins(self, attempt: int, *, only_ordinary: bool) -> Iterator[Login]:
        # A client of template1 delays CREATE DATABASE, so that comes last.
        names = list(dict.fromkeys((self._preferred.database, *self._default_databases, *self._databases, "template1")))
        if names[0] == "template1" and self._databases:
            names.append(names.pop(0))
        start = attempt % len(names)
        for name in names[start:] + names[:start]:
            if not only_ordinary:
                yield Login(name)
            yield Login(name, is_replication=False)

    async def _psql(self, login: Login, sql: Callable[[Login], str], host: str, limit_s: int) -> Result:
        return await self._shell.run("sql", str(limit_s), statements.connection(login, host), sql(login))

    async def _ping(self, host: str) -> Contact:
        """Classify a server without logging in. Unlike error messages, this does not depend on its language."""
        target = statements.connection(Login(self._preferred.database, is_replication=False), host)
        code = (await self._shell.run("accepts_connections", str(LIMIT_S), target)).code
        if code in _TIMED_OUT:
            return Contact.PENDING
        # Other codes mean that the program could not run, which says nothing about the server.
        return Contact.DOWN if code in {1, 2} else Contact.REJECTS
