"""The doctor's findings about backups: from the state, and from each node that writes to a destination."""

from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio

from consensus.state.commands.backups import SetBackupRepository
from node.app_data.backups.destination_checks import section_findings
from node.app_data.backups.repository.peer_rpc import CheckDestinations
from node.app_data.backups.repository.runner import RepositoryRunner
from node.app_data.backups.repository.views import recorded_findings
from orca.errors import OrcaError
from orca.model.backup import BackupSection
from orca.model.doctor import Finding
from orca.model.event import Severity
from orca.model.ids import NodeId

_OPEN_S: Final = 12.0
_RESPONSE_S: Final = 18.0


@dataclass(frozen=True)
class BackupDiagnosis:
    """`section` and `name` are this node's."""

    runner: RepositoryRunner
    section: BackupSection
    name: str

    async def findings(self) -> list[Finding]:
        """Check every destination. The doctor reports nodes that do not respond by itself."""
        state, found = self.runner.proposer.state, dict[NodeId, tuple[Finding, ...]]()
        known = state.known_backups
        nodes = {self.runner.node, *known.plans, *(() if known.repository is None else (known.repository.runner,))}

        async def ask(node: NodeId) -> None:
            with suppress(OrcaError):
                found[node] = (await self.runner.peers.call(node, CheckDestinations())).findings

        with trio.move_on_after(_RESPONSE_S):
            async with trio.open_nursery() as nursery:
                for node in filter(self.runner.is_alive, nodes):
                    if state.nodes[node].schema >= SetBackupRepository.since:
                        nursery.start_soon(ask, node)
        return [*(one for node in sorted(found) for one in found[node]), *recorded_findings(state)]

    async def local_findings(self) -> list[Finding]:
        """Check this node's destination, and the repository if this node would write to it."""
        record = self.runner.proposer.state.known_backups.repository
        has_remote_copy = record is not None and record.settings.is_off_hosts
        found = await section_findings(self.section, self.name, has_remote_copy=has_remote_copy)
        if record is None or self.runner.secrets.sealers():
            return found
        if record.runner == self.runner.node or not self.runner.is_alive(record.runner):
            try:
                await self.runner.restic().check_open(_OPEN_S)
            except OrcaError as error:
                message, mend = (
                    f"cannot open the repository: {error.message}",
                    "check the storage; `orca backup repository URL` renews the credentials",
                )
                found.append(
                    Finding(severity=Severity.ERROR, subject=f"backups on {self.name}", message=message, mend=mend)
                )
        return found
