"""Run the installed git with the environment, settings and hooks that pushes need."""

import os
import re
import shutil
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import trio

from orca.errors import NotAvailableError
from orca.host.child_processes import run_program

PROGRAM: Final = "orca.cli.git_hook"
_HOOKS: Final = {
    "pre-receive": f'#!/bin/sh\nexec "$ORCA_PYTHON" -P -m {PROGRAM}\n',
    # Keep the commit, so that the next push need not resend it, but delete its ref; see the package docstring.
    # A commit from a shallow clone is not kept: a full clone would take it as proof that the node has its history.
    "post-receive": """#!/bin/sh
while read -r _ new ref; do
  case $ref in refs/heads/main | refs/heads/master)
    git --shallow-file '' rev-list --quiet "$new" 2>/dev/null && git update-ref refs/deployed "$new" ;;
  esac
  git update-ref -d "refs/namespaces/$GIT_NAMESPACE/$ref"
done
rm -f shallow
""",
}
_TRUST_VARIABLES: Final = {"SSL_CERT_FILE": "GIT_SSL_CAINFO", "SSL_CERT_DIR": "GIT_SSL_CAPATH"}
"""The names under which git reads the certificate authorities that the daemon was given."""


class Git:
    """Runs git on the repositories under `path`, which accept packs of up to `pack_bytes_max` bytes."""

    def __init__(self, path: Path, pack_bytes_max: int) -> None:
        self._path = path
        self._hooks = path / "hooks"
        self._settings = {
            "core.hooksPath": str(self._hooks),
            "gc.autoDetach": "false",  # leave no process running after the push
            "gc.pruneExpire": "7.hours.ago",  # spare the objects of a concurrent push
            "receive.advertisePushOptions": "true",
            "receive.maxInputSize": str(pack_bytes_max),
            "receive.shallowUpdate": "true",  # CI systems push from shallow clones
        }

    def command(self, *words: str) -> list[str]:
        """Return the command line for git with these arguments. Raises NotAvailableError if git is missing."""
        program = shutil.which("git")
        if program is None:
            raise NotAvailableError(
                "cannot deploy from git: git is not installed on this node",
                hint="install git on the node, or use `orca deploy`",
            )
        settings = [part for name, value in self._settings.items() for part in ("-c", f"{name}={value}")]
        return [program, *settings, *words]

    def environ(self, namespace: str = "none", more: Mapping[str, str] | None = None) -> dict[str, str]:
        """Return an environment that ignores the host's git configuration and confines refs to `namespace`."""
        return {
            "PATH": os.environ.get("PATH", os.defpath),
            "LC_ALL": "C.UTF-8",
            "GIT_ATTR_NOSYSTEM": "1",
            "GIT_CONFIG_GLOBAL": os.devnull,
            "GIT_CONFIG_NOSYSTEM": "1",
            "GIT_NAMESPACE": namespace,
            "GIT_TERMINAL_PROMPT": "0",
            "ORCA_PYTHON": sys.executable,
            "PYTHONUNBUFFERED": "1",
            **{gits: os.environ[usual] for usual, gits in _TRUST_VARIABLES.items() if os.environ.get(usual)},
            **(more or {}),
        }

    async def require_settings_from_environment(self) -> None:
        """Raise NotAvailableError if git would ignore the settings in its environment, such as credentials."""
        done = await run_program(self.command("--version"), env=self.environ())
        found = re.search(rb"(\d+)\.(\d+)", done.stdout)
        if found is not None and (int(found[1]), int(found[2])) < (2, 31):
            raise NotAvailableError(
                f"git {found[0].decode()} on this node is too old to send the repository's credentials",
                hint="install git 2.31 or later on every node",
            )

    async def repository(self, name: str, *, is_sha256: bool) -> Path:
        """Return the bare repository `name`, creating it if necessary."""
        repository = self._path / (f"{name}.sha256.git" if is_sha256 else f"{name}.git")
        await trio.to_thread.run_sync(self._write_hooks)
        if not (repository / "HEAD").exists():
            await self.create(repository, is_sha256=is_sha256)
        os.utime(repository)
        return repository

    async def create(self, repository: Path, *, is_sha256: bool) -> None:
        """Create an empty bare repository."""
        object_format = f"--object-format={'sha256' if is_sha256 else 'sha1'}"
        command = self.command("init", "--quiet", "--bare", "--template=", object_format, str(repository))
        await run_program(command, env=self.environ(), check=True)

    def _write_hooks(self) -> None:
        self._hooks.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name, text in _HOOKS.items():
            hook = self._hooks / name
            if not hook.exists() or hook.read_text() != text:
                hook.write_text(text)
                hook.chmod(0o700)
