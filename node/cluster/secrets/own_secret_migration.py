"""Move Orca's own secrets out of reach of services; see `consensus.state.queries.secrets.own_secrets`.

A ciphertext is bound to its ID, so the state machine cannot do this by itself: a node with the data key re-encrypts it.
"""

from collections.abc import Callable
from typing import Final

import structlog
import trio

from consensus.state.commands import EncryptedEntry, MoveSecret
from consensus.state.queries.secrets.own_secrets import movable, own_id
from node.cluster.secrets.encryption_interface import Vault
from node.core.state.proposer import Proposer
from node.core.tasks.wakeup import Wakeup
from orca.errors import OrcaError
from orca.model.access.roles_and_ca_states import Author

_log = structlog.get_logger("orca.secrets")
POLL_S: Final = 1.0
RETRY_S: Final = 10.0


class OwnSecretMigration:
    """`is_responsible` returns whether this is the one node that should do it."""

    def __init__(self, proposer: Proposer, vault: Vault, by: Author, is_responsible: Callable[[], bool]) -> None:
        self._proposer = proposer
        self._vault = vault
        self._by = by
        self._is_responsible = is_responsible

    async def run(self, decided: Wakeup) -> None:
        """Check after each change of the state, which `decided` signals, until cancelled."""
        done = None
        while True:
            heard = decided.count
            revision = self._proposer.state.revision
            if revision != done and self._is_responsible():
                if await self.move_all():
                    done = revision
                else:
                    await trio.sleep(RETRY_S)

            await trio.sleep(POLL_S)
            if not movable(self._proposer.state):
                await decided.wait(heard)

    async def move_all(self) -> bool:
        """Move each secret with a command of its own; return whether all succeeded."""
        is_complete = True
        for secret in movable(self._proposer.state):
            record = self._proposer.state.secrets.get(secret)
            if record is None:
                continue
            try:
                value = self._vault.open(secret, record.key_version, record.ciphertext)
                key_version, ciphertext = self._vault.seal(own_id(secret), value)
                entry = EncryptedEntry(
                    secret=secret, key_version=key_version, ciphertext=ciphertext, expected=record.version
                )
                await self._proposer.commit(MoveSecret(**self._proposer.stamp(self._by), entry=entry))
            except OrcaError as error:
                _log.warning("failed to move a secret out of reach of services", secret=secret, reason=error.message)
                is_complete = False
        return is_complete
