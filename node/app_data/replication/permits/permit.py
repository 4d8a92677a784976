"""What the daemon tells a holder. No I/O."""

import msgspec

from orca.model.failover.settings import WriteHold


class Permit(msgspec.Struct, frozen=True, kw_only=True):
    """Output under `hold` may be released while the subvolume at `live` has not changed since `transaction`."""

    hold: WriteHold
    live: bytes
    live_id: bytes
    transaction: int
    until: float
    """The end of the lease by `time.monotonic`. Trio's clock has another origin in each process."""
