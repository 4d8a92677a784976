"""Read the cluster's recovery key from the user."""

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from orca.cli.output.console import Console

KEY_ENV: Final = "ORCA_RECOVERY_KEY"


def read_recovery_key(console: Console, key_file: str | None) -> str:
    """Read the key from `key_file`, $ORCA_RECOVERY_KEY or a prompt. Raises InvalidRequestError."""
    import sys
    from getpass import getpass

    from orca.errors import InvalidRequestError
    from orca.text import read_text_file

    if key_file is not None:
        return read_text_file(key_file).strip()
    found = console.environ.get(KEY_ENV, "")
    if found:
        return found
    if sys.stdin.isatty():
        return getpass("Recovery key (hidden): ")
    raise InvalidRequestError(
        f"missing recovery key: set ${KEY_ENV} or use --recovery-key-file",
        hint="the key (AGE-SECRET-KEY-1...) was printed by `orca backup key --new`",
    )
