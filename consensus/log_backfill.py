"""Store what a passive Raft machine learned while its disk rejected writes. No I/O."""

from consensus.log_store_interface import HardState, LoadedLog, LogWrite, apply_write
from consensus.raft import RaftMachine
from orca.model.ids import LogIndex


def backfill_writes(stored: LoadedLog, raft: RaftMachine) -> list[LogWrite]:
    """Return the writes that add everything that `raft` knows to be committed. Each leaves a valid log.

    The stored vote and entries may have been acknowledged, so only a later term or a committed entry replaces them.
    """
    hard_state = stored.hard_state
    if (raft.epoch, raft.term) > (hard_state.epoch, hard_state.term):
        hard_state = HardState(term=raft.term, epoch=raft.epoch)
    if raft.snapshot_index > stored.snapshot_index:
        first = LogWrite(hard_state=hard_state, snapshot=raft.snapshot)
        return [first, *backfill_writes(apply_write(stored, first), raft)]
    missing = LogIndex(
        next((one.index for one in stored.entries if one.term != raft.term_of(one.index)), stored.last_index + 1)
    )
    entries = raft.committed(missing, raft.commit_index) if missing <= raft.commit_index else ()
    truncate_from = missing if entries and missing <= stored.last_index else None
    return [
        LogWrite(hard_state=hard_state, truncate_from=truncate_from, entries=entries, commit_index=raft.commit_index)
    ]
