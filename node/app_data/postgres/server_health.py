"""Judge a running server: a new client can commit, it cannot, or Orca cannot tell. No I/O.

A slow server is told from a hung one by what else its container gets done. Load slows every program there, so a
commit that takes longer than `IDLE_ROUNDS` starts of other programs is not waiting for CPU time.
"""

import math
from typing import Final, NamedTuple

from node.app_data.postgres.protocol import Action, Contact, Observation, Sender, Server
from orca.model.postgres import MemberFault, WalPosition

HANG_S: Final = 12.0
IDLE_ROUNDS: Final = 10
UNSEEN_S: Final = 10.0
DISK_FAULT_S: Final = 5.0
"""A query's temporary files can fill a disk for a moment."""
FULL_BYTES: Final = 32 * 1024 * 1024
"""Two WAL files. Postgres crashes when it cannot create the next."""
RECOVERED_BYTES: Final = 128 * 1024 * 1024
SENDER_STALL_S: Final = 10.0


class Verdict(NamedTuple):
    """A fault, and its description."""

    fault: MemberFault = MemberFault.NONE
    reason: str = ""


class ServerHealth:
    """Remembers the last response of the supervisor's server, for the times when there is none."""

    def __init__(self) -> None:
        self.server: Server | None = None
        self.position: WalPosition | None = None
        self.verdict = Verdict()
        self.is_disk_full = False
        self.is_hung = False
        self._silent_since: float | None = None
        self._round = (0, -math.inf)
        self._disk_fault_since: float | None = None
        self._behind_since: dict[str, tuple[int, float]] = {}

    def update(self, seen: Observation, now: float) -> None:
        """Take in an observation."""
        is_running = seen.running is Action.START and not seen.is_stopping
        if seen.contact is Contact.RESPONDS or seen.contact is Contact.DOWN or not is_running:
            self.server, self.position, self._silent_since = seen.server, seen.position, None
            self._track_senders(now)
        elif self._silent_since is None:
            self._silent_since = now
        if seen.contact is not Contact.PENDING or seen.idle_rounds != self._round[0] or self._silent_since == now:
            self._round = (seen.idle_rounds, now)
        silent_s = 0.0 if self._silent_since is None else now - self._silent_since
        if seen.contact is Contact.PENDING:
            self.is_hung |= silent_s >= HANG_S and seen.idle_rounds >= IDLE_ROUNDS
        elif seen.running is None or (is_running and seen.contact is not Contact.REJECTS):
            self.is_hung = False
        disk = self._judge_disk(seen, now)
        if self.is_hung:
            cause = "its disk does not respond" if seen.is_disk_slow else "Postgres hangs"
            self.verdict = Verdict(MemberFault.FAILED, f"{cause}, so no new client can commit")
        elif disk.reason:
            self.verdict = disk
        elif seen.contact is Contact.REJECTS:
            self.verdict = Verdict(MemberFault.UNSEEN, f"Orca cannot query it: {seen.error}")
        elif seen.contact is Contact.PENDING and now - self._round[1] >= UNSEEN_S:
            self.verdict = Verdict(MemberFault.UNSEEN, "Orca cannot query it: no program in its container responds")
        else:
            self.verdict = Verdict()

    def working_senders(self, now: float) -> list[Sender]:
        """Return the standbys that stream. One whose disk hangs stays connected, but stores nothing more."""
        senders = () if self.server is None else self.server.senders
        checked_at = now if self._silent_since is None else self._silent_since
        stalled = {name for name, (_, since) in self._behind_since.items() if checked_at - since >= SENDER_STALL_S}
        return [sender for sender in senders if sender.is_streaming and sender.name not in stalled]

    def _track_senders(self, now: float) -> None:
        before, self._behind_since = self._behind_since, {}
        if self.server is None or self.position is None:
            return
        # A standby that has reconnected is listed twice for a while.
        for sender in sorted(self.server.senders, key=lambda sender: sender.flushed):
            flushed, since = before.get(sender.name, (-1, now))
            self._behind_since.pop(sender.name, None)
            if sender.flushed < self.position.lsn:
                self._behind_since[sender.name] = (sender.flushed, since if flushed == sender.flushed else now)

    def _judge_disk(self, seen: Observation, now: float) -> Verdict:
        if (files := seen.files) is None:
            return Verdict()
        self.is_disk_full = files.free_bytes < (RECOVERED_BYTES if self.is_disk_full else FULL_BYTES)
        if files.is_writable and not self.is_disk_full:
            self._disk_fault_since = None
            return Verdict()
        if self._disk_fault_since is None:
            self._disk_fault_since = now
        if now - self._disk_fault_since < DISK_FAULT_S:
            return Verdict()
        if self.is_disk_full:
            return Verdict(MemberFault.DISK_FULL, "its disk is full")
        return Verdict(MemberFault.FAILED, "its disk accepts no new file; it may be read-only or out of inodes")
