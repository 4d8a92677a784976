"""A service's volume backup setting."""

import msgspec


class SavingSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Includes the service's volumes in every scheduled backup.

    Volumes are read while replicas run. `before` is a shell command that runs in a replica first, for example to dump a
    database into the volume. Without it, the files must be consistent at all times.
    """

    before: str = ""
