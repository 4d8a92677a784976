"""Decide which exits of a node systemd retries, and which wait for an operator. No I/O."""

from typing import Final

from orca.errors import (
    AddressInUseError,
    ConflictError,
    DataDirectoryLockedError,
    ForbiddenError,
    InvalidRequestError,
    OrcaError,
    StoreStalledError,
)

EXIT_NEEDS_OPERATOR: Final = 78
"""EX_CONFIG in sysexits.h. In a unit, it replaces exit code 6 for the failures that a retry cannot fix."""
NO_RESTART_CODES: Final = (
    InvalidRequestError.exit_code,
    ConflictError.exit_code,
    ForbiddenError.exit_code,
    EXIT_NEEDS_OPERATOR,
)
_RETRIED: Final = (AddressInUseError, DataDirectoryLockedError, StoreStalledError)
"""At boot an address may not be assigned yet, another process may exit, and a disk may recover."""


def is_permanent_start_failure(error: BaseException) -> bool:
    """Return whether `error` needs an operator, although it shares its exit code with failures that are retried."""
    shares_code = isinstance(error, OrcaError) and error.exit_code == AddressInUseError.exit_code
    return shares_code and not isinstance(error, _RETRIED)
