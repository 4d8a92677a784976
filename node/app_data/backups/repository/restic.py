"""Run restic 0.14 or later. Credentials reach it through its environment and through files in memory."""

import os
import re
import signal
import subprocess
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
import trio

from node.app_data.backups.repository.catalog import Catalog, ResticSnapshot
from node.app_data.backups.thread_streams import CHUNK_BYTES, unwrap_single_exception
from node.core.host.system_calls import create_memory_file
from orca.backups.repository_address import check_access, parse_repository
from orca.errors import UNREADABLE, ConflictError, ForbiddenError, NotAvailableError, NotFoundError, OrcaError
from orca.host.child_processes import helper_process
from orca.model.backups.repository import RepositoryAccess

Send = Callable[[bytes], Awaitable[None]]
OPEN_S: Final = 60.0
"""restic itself retries an unreachable server for up to 15 minutes."""
STALL_S: Final = 900.0
PRUNE_S: Final = 6 * 3600.0
_EXIT_S: Final = 3.0
_STDERR_BYTES: Final = 8_000
_SOME_FILES_UNREAD: Final = 3
"""The exit code of a `backup` that made a snapshot without the files that it could not read."""
_FILE: Final = "data.tar"
_INHERITED: Final = ("PATH", "HOME", "TMPDIR", "SSL_CERT_FILE", "SSL_CERT_DIR", "HTTPS_PROXY", "NO_PROXY")
_MISSING: Final = ("does not exist", "no such file or directory")
_RETRY: Final = "returned error, retrying after"
_REJECTED_KEY: Final = re.compile(
    r"access key id|request signature|token (has|is) (expired|malformed|invalid)|authorization header", re.IGNORECASE
)
_NO_BUCKET: Final = re.compile(r"bucket does not exist|NoSuchBucket", re.IGNORECASE)
_OPEN_RETRIES_MAX: Final = 4
"""About ten seconds of restic's backoff."""


class _Summary(msgspec.Struct):
    snapshot_id: str
    data_added: int


class Restic:
    """One repository. Methods raise OrcaError. Reads take no lock, so that a stale one cannot block a restore."""

    def __init__(self, access: RepositoryAccess, cache: Path | None) -> None:
        check_access(access)
        self.access = access
        self._cache = ("--no-cache",) if cache is None else ("--cache-dir", str(cache))

    async def check_open(self, timeout_s: float = OPEN_S) -> None:
        """Raise NotFoundError if there is no repository, ForbiddenError if the password is wrong."""
        await self._output("cat", "config", "--no-lock", timeout_s=timeout_s)

    async def create(self) -> None:
        """Create the repository. restic refuses to replace one."""
        await self._output("init", timeout_s=2 * OPEN_S)

    async def add_password(self, password: str) -> None:
        """Let another password open the repository too."""
        with _in_memory(password) as file:
            await self._unlocking(partial(self._output, "key", "add", "--new-password-file", file))

    async def catalog(self) -> Catalog:
        """List Orca's snapshots, and name those that could not be read in `Catalog.unread`."""
        listed, has_warned = await self._read_snapshots()
        if not has_warned:
            return Catalog(listed)

        # restic skips a snapshot that it cannot read and still exits with 0. Its warning differs between releases and
        # may be only an SSH banner, so compare the result with the files. One that exists both before and after a
        # second attempt was not just being added or deleted.
        stored = await self._snapshot_ids()
        listed, _ = await self._read_snapshots()
        unread = stored - {snapshot.id for snapshot in listed}
        if unread:
            unread &= await self._snapshot_ids()
        return Catalog(listed, sorted(unread))

    async def _read_snapshots(self) -> tuple[list[ResticSnapshot], bool]:
        """Return the snapshots that restic could read, and whether it printed a warning."""
        async with self._start(("snapshots", "--json", "--no-lock"), 3 * OPEN_S) as child:
            output = await child.output()
            has_warned = await child.has_warned()
        return _decoded(b"[]" if output.strip() == b"null" else output, list[ResticSnapshot]), has_warned

    async def _snapshot_ids(self) -> set[str]:
        """Return the IDs of all snapshots, without reading them."""
        output = await self._output("list", "snapshots", "--no-lock", timeout_s=3 * OPEN_S)
        return set(output.decode(errors="replace").split())

    async def store[T](self, tags: Iterable[str], produce: Callable[[Send], Awaitable[T]]) -> tuple[T, int]:
        """Store what `produce` sends. Return its result and the bytes that were new."""
        arguments = (*_backup(tags), "--stdin", "--stdin-filename", _FILE)

        async def attempt() -> tuple[T, int]:
            async with self._start(arguments) as child:
                result = await produce(child.send)
                return result, _summary(await child.output()).data_added

        return await self._unlocking(attempt)

    async def store_directory(self, tags: Iterable[str], directory: Path, timeout_s: float = PRUNE_S) -> None:
        """Store the files in `directory`."""
        arguments = (*_backup(tags), ".")

        async def attempt() -> None:
            async with self._start(arguments, timeout_s, directory) as child:
                try:
                    output = await child.output()
                except OrcaError:
                    if child.exit_code == _SOME_FILES_UNREAD:
                        # restic has stored the other files under tags that claim all of them. Retention would delete
                        # an intact snapshot in favour of this one.
                        await self.delete([_summary(bytes(child.printed)).snapshot_id], prunes=False)
                    raise
            _summary(output)

        await self._unlocking(attempt)

    async def read(self, snapshot: str, send: Send, path: str = _FILE) -> None:
        """Send a file of a snapshot. restic authenticates every chunk."""
        async with self._start(("dump", "--no-lock", snapshot, f"/{path}")) as child:
            await child.finish(send)

    async def extract(self, snapshot: str, directory: Path) -> None:
        """Write the files of a snapshot into `directory`."""
        await self._output("restore", "--no-lock", snapshot, "--target", str(directory), timeout_s=PRUNE_S)

    async def delete(self, snapshots: Sequence[str], *, prunes: bool = True) -> None:
        """Delete snapshots, and by default the data that only they use."""
        if not snapshots:
            return
        arguments = ("forget", "--quiet", *["--prune"] * prunes, *snapshots)

        async def attempt() -> bool:
            async with self._start(arguments, PRUNE_S if prunes else 3 * OPEN_S) as child:
                await child.output()
                return await child.has_warned()

        has_warned = await self._unlocking(attempt)
        if has_warned:  # `forget` also skips what it cannot read, and exits with 0
            left = sorted(name for name in await self._snapshot_ids() if name.startswith(tuple(snapshots)))
            if left:
                raise NotAvailableError(f"restic could not delete snapshot {left[0][:8]} from {self.access.url}")

    async def _unlocking[T](self, attempt: Callable[[], Awaitable[T]]) -> T:
        """`unlock` removes only the locks of dead local processes and those not refreshed for 30 minutes."""
        try:
            return await attempt()
        except ConflictError as error:
            if "already locked" not in error.message:
                raise
        await self._output("unlock")
        return await attempt()

    async def _output(self, *arguments: str, timeout_s: float = STALL_S, cwd: Path | None = None) -> bytes:
        async with self._start(arguments, timeout_s, cwd) as child:
            return await child.output()

    @asynccontextmanager
    async def _start(
        self, arguments: Sequence[str], stall_s: float = STALL_S, cwd: Path | None = None
    ) -> AsyncGenerator[_Child]:
        access = self.access
        env = {name: value for name, value in os.environ.items() if name.upper() in _INHERITED}
        env |= {name: value for name, value in access.credentials.items() if name.startswith("AWS_")}
        env |= {"RESTIC_REPOSITORY": access.url, "RESTIC_PASSWORD": access.password, "RESTIC_PROGRESS_FPS": "0.00001"}
        options = (f"--option={option}" for option in access.options or ())
        with ExitStack() as files, unwrap_single_exception():
            async with helper_process(
                ("restic", *self._cache, *options, *_ssh_options(access, files), *arguments),
                start_error=lambda why: NotAvailableError(f"cannot run restic: {why}; install restic 0.14 or later"),
                stop=_interrupt,
                stderr=subprocess.PIPE,
                env=env,
                cwd=cwd,
                start_new_session=True,
            ) as process:
                child = _Child(process, access, stall_s)
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(child.read_errors)
                    yield child
                    nursery.cancel_scope.cancel()


async def _interrupt(process: trio.Process) -> None:
    """Interrupt restic first, so that it removes its lock. One on a hung mount may survive both signals."""
    for kill, number in ((os.kill, signal.SIGINT), (os.killpg, signal.SIGKILL)):
        if process.returncode is None:
            with suppress(ProcessLookupError):
                kill(process.pid, number)
            with trio.move_on_after(_EXIT_S):
                await process.wait()


class _Child:
    """A restic process. Its input stays open until `finish` or its death, because it takes the end for success."""

    def __init__(self, process: trio.Process, access: RepositoryAccess, stall_s: float) -> None:
        assert process.stdin and process.stdout and process.stderr, "all are pipes"  # noqa: PT018
        self._stdin, self._stdout, self._stderr = process.stdin, process.stdout, process.stderr
        self._process, self._access, self._stall_s = process, access, stall_s
        self._said = b""
        self._retried_error = ""
        self._has_said_all = trio.Event()
        self.printed = bytearray()
        """What `output` has collected, even if it then failed."""

    @property
    def exit_code(self) -> int | None:
        return self._process.returncode

    async def has_warned(self) -> bool:
        """Return whether the finished process wrote to stderr, or one of its children still can."""
        with trio.move_on_after(_EXIT_S):
            await self._has_said_all.wait()
        return bool(self._said) or not self._has_said_all.is_set()

    async def read_errors(self) -> None:
        async for piece in self._stderr:
            self._said = (self._said + piece)[-_STDERR_BYTES:]
            if not self._retried_error and (error := _hopeless_error(self._said.decode(errors="replace"))):
                self._retried_error = error
                self._process.send_signal(signal.SIGINT)
        self._has_said_all.set()

    async def send(self, piece: bytes) -> None:
        try:
            await self._in_time(partial(self._stdin.send_all, piece))
        except trio.BrokenResourceError:
            raise await self._error() from None

    async def finish(self, send: Send) -> None:
        await self._stdin.aclose()
        while piece := await self._in_time(partial(self._stdout.receive_some, CHUNK_BYTES)):
            await send(bytes(piece))
        if await self._in_time(self._process.wait) or self._retried_error:
            raise await self._error()

    async def output(self) -> bytes:
        async def collect(piece: bytes) -> None:
            self.printed.extend(piece)

        await self.finish(collect)
        return bytes(self.printed)

    async def _in_time[T](self, step: Callable[[], Awaitable[T]]) -> T:
        with trio.move_on_after(self._stall_s):
            return await step()
        raise NotAvailableError(f"{self._access.url} did not respond within {self._stall_s:g} s: {self._reason()}")

    def _reason(self) -> str:
        text = self._retried_error or self._said.decode(errors="replace")
        for name, value in (("", self._access.password), *self._access.credentials.items()):
            text = text.replace(value, "***") if value and not name.endswith("REGION") else text
        lines = []
        for line in text.splitlines():
            with suppress(*UNREADABLE, KeyError, TypeError):  # from 0.18 on, --json applies to errors too
                line = msgspec.json.decode(line)["message"]
            lines.append(line)
        text = " ".join(" ".join(lines).partition("Is there a repository")[0].split())
        return (text if len(text) < 500 else f"{text[:250]} ... {text[-250:]}") or "no output"

    async def _error(self) -> OrcaError:
        with trio.move_on_after(_EXIT_S):
            await self._has_said_all.wait()
        url, reason = self._access.url, self._reason()
        if "wrong password" in reason:
            return ForbiddenError(f"the recovery key does not open the repository {url}")
        if "already locked" in reason:
            return ConflictError(
                f"{url}: {reason.partition(' storage ID')[0]}; an abandoned lock expires after 30 minutes"
            )
        if url.startswith("s3:") and _REJECTED_KEY.search(reason.replace(url, "")):
            return NotAvailableError(
                f"the storage rejected the credentials for {url}: {reason}; check AWS_ACCESS_KEY_ID, "
                "AWS_SECRET_ACCESS_KEY and AWS_DEFAULT_REGION, and pass them to `orca backup repository URL`"
            )
        is_opening = "unable to open config file" in reason or reason.startswith("Stat(<config/")
        if is_opening and any(one in reason for one in _MISSING):
            return NotFoundError(f"there is no repository at {url}" + "; is its disk mounted?" * url.startswith("/"))
        return NotAvailableError(f"restic failed on {url}: {reason}")


def _hopeless_error(stderr: str) -> str:
    """Return an error that restic would retry in vain for 15 minutes, as 0.18 does even when it opens a repository."""
    retries = [line for line in stderr.split("\n")[:-1] if _RETRY in line]
    opening = [line for line in retries if "Stat(<config/" in line]
    hopeless = [line for line in retries if _REJECTED_KEY.search(line) or _NO_BUCKET.search(line)]
    found = next(iter(hopeless or opening[_OPEN_RETRIES_MAX - 1 :]), "")
    return re.sub(rf" {_RETRY} \S+", ":", found)


def _backup(tags: Iterable[str]) -> tuple[str, ...]:
    """--force skips the search for a parent snapshot, which only speeds up the scan of a directory."""
    return ("backup", "--json", "--force", "--host", "orca", *(f"--tag={one}" for one in tags))


def _summary(output: bytes) -> _Summary:
    return _decoded(next((one for one in output.splitlines() if b'"summary"' in one), b""), _Summary)


def _decoded[T](output: bytes, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(output, type=kind)
    except UNREADABLE as error:
        raise NotAvailableError(f"cannot read restic's output: {error}; Orca needs restic 0.14 or later") from error


@contextmanager
def _in_memory(text: str) -> Iterator[str]:
    """Yield the path of a file with `text` that is on no disk and ends with this process."""
    with os.fdopen(create_memory_file("orca-restic"), "w") as file:
        os.fchmod(file.fileno(), 0o600)
        file.write(text.strip().replace("\r\n", "\n") + "\n")
        file.flush()
        yield f"/proc/{os.getpid()}/fd/{file.fileno()}"


def _ssh_options(access: RepositoryAccess, files: ExitStack) -> tuple[str, ...]:
    if not access.url.startswith("sftp:"):
        return ()
    address = parse_repository(access.url)
    options = {"BatchMode": "yes", "ServerAliveInterval": "30", "Port": address.port, "User": address.user}
    if key := access.credentials.get("ORCA_SFTP_KEY"):
        options |= {"IdentitiesOnly": "yes", "IdentityFile": files.enter_context(_in_memory(key))}
    if hosts := access.credentials.get("ORCA_SFTP_KNOWN_HOSTS"):
        options |= {"StrictHostKeyChecking": "yes", "UserKnownHostsFile": files.enter_context(_in_memory(hosts))}
    words = " ".join(f"-o{name}={value}" for name, value in options.items() if value)
    return ("--option", f"sftp.command=ssh {words} {address.host} -s sftp")
