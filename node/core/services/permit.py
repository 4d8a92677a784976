"""The permission to run, which leases, disconnect policies and volume ownership give to the reconciler. No I/O."""

from typing import Final

import msgspec

from orca.model.ids import LeaseEpoch


class Permit(msgspec.Struct, frozen=True):
    """Permission to run a restricted allocation. A singleton may run only with a `fence`, its fencing token.

    Without one it must not start, but an instance from an earlier agent is left running while `may_stay`. `must_wait`:
    do not start yet. `is_over`: stop permanently. `is_suspended`: stop, but keep the instance for a later start.
    `is_needed`: do not stop yet, although the desired state says so. `why` is the reason shown to users.
    """

    fence: LeaseEpoch | None = None
    may_stay: bool = False
    must_wait: bool = False
    is_over: bool = False
    is_suspended: bool = False
    is_needed: bool = False
    why: str = ""


NO_PERMIT: Final = Permit()
