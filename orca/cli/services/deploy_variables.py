"""Fetch what the projects of a deploy have stored of their variables, and add what they will store to it."""

import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec
import trio
from msgspec.structs import replace

from orca.cli.services.service_files import LoadedInput
from orca.client import NodeClient
from orca.commands.deploy import DeployInput
from orca.errors import ForbiddenError, OrcaError
from orca.model.ids import ProjectName
from orca.model.secrets import SECRET_BYTES_MAX
from orca.model.sources.variables import ProjectVariables, VariablesReply
from orca.model.units import format_bytes
from orca.specs.env_file import decode_env

_NAMES_SHOWN: Final = 20
_GIT_TIMEOUT_S: Final = 20.0


class StoredVariables:
    """The stored variables of each project, fetched when the loader first asks for them."""

    def __init__(self, client: NodeClient) -> None:
        self._client = client
        self.replies: dict[ProjectName, VariablesReply] = {}
        self._failure: OrcaError | None = None

    def of(self, project: ProjectName) -> VariablesReply:
        """Return those of `project`. Call it from the loader's thread."""
        if project not in self.replies:
            self.replies[project] = trio.from_thread.run(self._fetch, project)
        reply = self.replies[project]
        return replace(reply, variables=ProjectVariables()) if reply.is_masked else reply

    async def _fetch(self, project: ProjectName) -> VariablesReply:
        try:
            return await self._client.about_sources.variables(project)
        except ForbiddenError:  # a preview that this token is about to create
            return VariablesReply()
        except OrcaError as error:
            self._failure = error  # problems in the files are reported even without a cluster
            return VariablesReply()

    def complete(self, loaded: LoadedInput) -> DeployInput:
        """Return the deploy with the variables to store, and with warnings. Raises the error of a failed fetch."""
        if self._failure is not None:
            raise self._failure  # the deploy could otherwise have blanks in place of the stored values

        variables: dict[ProjectName, ProjectVariables] = {}
        warnings = []
        for project, sources in loaded.variables:
            reply = self.replies.get(project, VariablesReply())
            see = f"see `orca secrets ls --project {project}`"
            if borrowed := sources.borrowed():
                warnings.append(f"using what {project} has stored, because it is not here: {_listed(borrowed)}; {see}")
            if replaced := sources.replaced():
                warnings.append(f"the env files here change or lack what {project} has stored: {_listed(replaced)}")
            if reply.is_masked and reply.variables.names():
                warnings.append(
                    f"the stored variables of {project} are left out, because only a deployer may read them"
                )

            kept = _joined(variables[project], sources.to_store()) if project in variables else sources.to_store()
            if len(msgspec.json.encode(kept)) > SECRET_BYTES_MAX:
                limit = format_bytes(SECRET_BYTES_MAX)
                warnings.append(f"the variables of {project} exceed {limit}, so they are not stored for a push")
            elif reply.can_store and not reply.is_masked:
                variables[project] = kept
        return replace(loaded.given, variables=variables, warnings=(*loaded.given.warnings, *warnings))


def _joined(first: ProjectVariables, second: ProjectVariables) -> ProjectVariables:
    """Combine the variables of two files that one deploy has for the same project."""
    environment = {**second.environment, **first.environment}
    return replace(first, environment=environment, files={**second.files, **first.files})


def _listed(names: Sequence[str]) -> str:
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return ", ".join(names[:_NAMES_SHOWN]) + more


def committed_text(file: Path) -> str | None:
    """Return `file` as the checkout's last commit has it; None if it does not, or git cannot tell. Blocks."""
    command = ["git", "-C", str(file.parent), "cat-file", "blob", f"HEAD:./{file.name}"]
    try:
        done = subprocess.run(command, capture_output=True, timeout=_GIT_TIMEOUT_S, check=True)  # noqa: S603
        return decode_env(done.stdout, str(file))
    except (OSError, ValueError, subprocess.SubprocessError):
        return None
