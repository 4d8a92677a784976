"""Check out a branch from a git host, with its submodules and LFS files.

Git fetches one repository at a time. Its own recursion would write a submodule's files before they are counted, and
send the credentials to every host.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import trio

from node.core.network.egress import ALLOW_HINT
from node.core.network.egress_connector import DeniedError
from node.services.git.git_runner import Git
from node.services.git.lfs_client import download_files
from node.services.git.remote_access import RemoteAccess
from node.services.git.socks_proxy import socks_proxy
from orca.errors import (
    ForbiddenError,
    InvalidRequestError,
    NotDeliveredError,
    OrcaError,
    PayloadTooLargeError,
    UnauthorizedError,
)
from orca.git.git_checkout import BYTES_MAX, Checkout, LfsObject, describe_commit, run_git
from orca.host.child_processes import last_line, run_program
from orca.model.network.allowed_hosts import Address
from orca.model.units import format_duration

FETCH_S: Final = 300.0
SUBMODULES_MAX: Final = 100
_SHA256_DIGITS: Final = 64
_ASKS_FOR_LOGIN: Final = b"terminal prompts disabled"


class RemoteCheckout:
    """The fetches of one deploy, which share its limits. Every method raises OrcaError."""

    def __init__(self, git: Git, access: RemoteAccess) -> None:
        self._git = git
        self._access = access
        self._received_bytes = 0
        self._submodules = 0
        self.warnings: list[str] = []

    async def head(self, branch: str) -> str:
        """Return the commit at the head of `branch`."""
        url, ref = self._access.repository, f"refs/heads/{branch}"
        environ = self._git.environ(more={"GIT_DIR": os.devnull})  # not a repository around the daemon's directory
        listing = await self._run_remote(environ, url, "ls-remote", "--heads", "--", url, ref)
        for line in listing.splitlines():
            commit, _, name = line.partition("\t")
            if name == ref:
                return commit
        raise NotDeliveredError(f"{url} has no branch {branch}")

    async def check_out(self, commit: str, folder: Path) -> str:
        """Check out `commit` in a new directory in `folder`, and return its description."""
        environ = await self._add(Checkout(folder), self._access.repository, commit, Path())
        return await describe_commit(environ, commit)

    async def _add(self, checkout: Checkout, url: str, commit: str, path: Path) -> dict[str, str]:
        """Check out one repository at `path` in the tree, and return the environment that selects it."""
        repository = checkout.tree.with_name(f"{self._submodules}.git")
        await self._git.create(repository, is_sha256=len(commit) == _SHA256_DIGITS)
        environ = self._git.environ(more={"GIT_DIR": str(repository)})
        await self._fetch(environ, url, commit)
        missing = await checkout.add(environ, commit, checkout.tree / path)

        if missing.pointers:
            checkout.count(size_bytes=sum(pointer.size for pointer in missing.pointers.values()))
            await self._fetch_lfs(url, await _read_config(environ, commit, ".lfsconfig"), missing.pointers)

        settings = await _read_config(environ, commit, ".gitmodules") if missing.submodules else {}
        sections = {value: key.removesuffix(".path") for key, value in settings.items() if key.endswith(".path")}
        for directory, pinned in missing.submodules.items():
            inner = directory.relative_to(checkout.tree)
            section = sections.get(str(inner.relative_to(path)))
            if settings.get(f"{section}.update") == "none":
                self.warnings.append(f"submodule {inner} has `update = none`, so its directory is empty")
                continue

            self._submodules += 1
            with _explained(f"submodule {inner}"):
                if self._submodules > SUBMODULES_MAX:
                    raise InvalidRequestError(f"a commit can have at most {SUBMODULES_MAX} submodules")
                if f"{section}.url" not in settings:
                    raise InvalidRequestError("it has no URL in .gitmodules; add one, or `git rm --cached` it")
                await self._add(checkout, self._access.resolve(settings[f"{section}.url"], url), pinned, inner)
        return environ

    async def _fetch(self, environ: Mapping[str, str], url: str, commit: str) -> None:
        fetch = ("fetch", "--quiet", "--no-tags", "--no-recurse-submodules", "--no-auto-gc")
        try:
            await self._run_remote(environ, url, *fetch, "--depth=1", "--", url, commit)
        except NotDeliveredError as error:
            # Some hosts serve only what a branch or tag points to, so an earlier commit needs the history.
            refs = ("refs/heads/*:refs/heads/*", "refs/tags/*:refs/tags/*")
            await self._run_remote(environ, url, *fetch, "--", url, *refs)
            if (await run_program(self._git.command("cat-file", "-e", commit), env=environ)).returncode:
                raise NotDeliveredError(f"{url} does not have commit {commit[:12]}; push it there") from error

    async def _fetch_lfs(self, url: str, settings: Mapping[str, str], pointers: Mapping[Path, LfsObject]) -> None:
        default = url.rstrip("/").removesuffix(".git") + ".git/info/lfs"
        configured = settings.get("lfs.url") or settings.get("remote.origin.lfsurl")
        with _explained(".lfsconfig"):
            server = self._access.resolve(configured or default, url)

        limiter = trio.CapacityLimiter(1)  # a download that hangs must not keep one of the node's shared threads
        with _explained(f"cannot fetch the Git LFS files from {server}"):
            await trio.to_thread.run_sync(
                download_files, self._access, server, pointers, abandon_on_cancel=True, limiter=limiter
            )

    async def _run_remote(self, environ: Mapping[str, str], url: str, *words: str) -> str:
        """Run a git command that contacts `url`, through the proxy, and return its output."""
        authorization = self._access.authorization(url)

        def guard(address: Address, port: int, name: str) -> str:
            objection = self._access.guard(address, port, name)
            # After a redirect, git sends its extra headers to the new host.
            if authorization and not objection and not self._access.is_git_host(name, port):
                raise ConnectionError(f"it redirects to {name} port {port}, which must not get the credentials")
            return objection

        environ = {**environ, "GIT_ALLOW_PROTOCOL": "http:https"}
        if authorization:  # not on the command line, which every local user can see
            await self._git.require_settings_from_environment()
            environ["GIT_CONFIG_COUNT"] = "1"
            environ["GIT_CONFIG_KEY_0"] = "http.extraHeader"
            environ["GIT_CONFIG_VALUE_0"] = f"Authorization: {authorization}"

        command = self._git.command(*words)
        failures: list[OSError] = []
        with trio.move_on_after(FETCH_S) as timeout:
            async with socks_proxy(guard, failures, self._may_receive) as proxy:
                done = await run_program([command[0], "-c", f"http.proxy={proxy}", *command[1:]], env=environ)
        if timeout.cancelled_caught:
            raise NotDeliveredError(f"cannot fetch {url}: timed out after {format_duration(FETCH_S)}")
        if not done.returncode:
            return done.stdout.decode(errors="replace")
        if self._received_bytes > BYTES_MAX:
            raise PayloadTooLargeError(f"cannot fetch {url}: the limit for all repositories is {BYTES_MAX >> 30} GiB")
        if denied := next((failure for failure in failures if isinstance(failure, DeniedError)), None):
            raise ForbiddenError(f"cannot fetch {url}: {denied.strerror}; {ALLOW_HINT}")
        if _ASKS_FOR_LOGIN in done.stderr:  # git's response to the status 401
            problem = "rejected the token or password" if authorization else "needs credentials"
            raise UnauthorizedError(f"cannot fetch {url}: its host {problem}")
        raise NotDeliveredError(f"cannot fetch {url}: {failures[-1] if failures else last_line(done.stderr)}")

    def _may_receive(self, size_bytes: int) -> bool:
        self._received_bytes += size_bytes
        return self._received_bytes <= BYTES_MAX


async def _read_config(environ: Mapping[str, str], commit: str, name: str) -> dict[str, str]:
    """Return the settings in the file `name` of `commit`, if it has that file."""
    if not await run_git(environ, "ls-tree", commit, "--", name):
        return {}
    listing = await run_git(environ, "config", "--no-includes", "--null", "--list", "--blob", f"{commit}:{name}")
    entries = (entry.partition("\n") for entry in listing.split("\0"))
    return {key: value for key, _, value in entries}


@contextmanager
def _explained(subject: str) -> Iterator[None]:
    """Start the message of an error with `subject`."""
    try:
        yield
    except OrcaError as error:
        raise type(error)(f"{subject}: {error.message}", hint=error.hint) from error
