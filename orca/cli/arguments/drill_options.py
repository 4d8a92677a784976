"""The options that `orca init --restore` and `orca up --restore` have for an original that may still run."""

from typing import Final

from orca.cli.parser_and_dispatch import option
from orca.model.backups.drill import TAKE_OVER

RESTIC_OPTION: Final = option(
    "--option",
    "-o",
    "restic_options",
    multiple=True,
    metavar="KEY=VALUE",
    help="Option for restic to open the repository with, such as s3.bucket-lookup=dns (repeatable).",
)
DRILL_OPTIONS: Final = (
    option(
        "--drill", "is_drill", is_flag=True, help="Rehearse the restore, without affecting the original or the outside."
    ),
    option(
        TAKE_OVER, "takes_over", is_flag=True, help="Restore without asking, even if the original cluster still runs."
    ),
)


def check_drill_options(*, is_restore: bool, is_drill: bool, takes_over: bool) -> None:
    """Raise InvalidRequestError if the options do not fit together."""
    from orca.errors import InvalidRequestError

    if (is_drill or takes_over) and not is_restore:
        raise InvalidRequestError(f"--drill and {TAKE_OVER} require --restore")
    if is_drill and takes_over:
        raise InvalidRequestError(f"--drill and {TAKE_OVER} are mutually exclusive")
