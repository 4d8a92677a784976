"""Options of a mount and of the volume behind it."""

import msgspec


class MountOptions(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Docker's options of a mount.

    `engine_name` is the exact Docker name of a volume, which `is_external` if it must already exist. A deploy moves the
    name into the volume's record, so stored specs have neither. `selinux` is `z` or `Z`. `tmpfs` are mount flags.
    """

    engine_name: str = ""
    is_external: bool = False
    driver: str = ""
    driver_options: dict[str, str] = {}
    no_copy: bool = False
    selinux: str = ""
    propagation: str = ""
    tmpfs: tuple[str, ...] = ()

    @property
    def bound_path(self) -> str:
        """The host path of a volume that the local driver bind-mounts, else empty."""
        is_bound = not self.driver and not {"bind", "rbind"}.isdisjoint(self.driver_options.get("o", "").split(","))
        return self.driver_options.get("device", "") if is_bound else ""

    def or_none(self) -> MountOptions | None:
        """Return None if nothing is set, which keeps the hash of the spec."""
        return None if self == MountOptions() else self
