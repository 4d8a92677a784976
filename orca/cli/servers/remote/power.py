"""Reboot the host."""

from orca.cli.servers.remote.programs import StepError, systemctl, unit_property


def check_starts_at_boot(unit: str) -> None:
    """Raise StepError unless the node's unit is enabled."""
    if unit_property(unit, "UnitFileState") != "enabled":
        raise StepError(f"{unit} does not start at boot", f"run `systemctl enable {unit}` on that host")


def reboot() -> None:
    """Begin an orderly reboot. Raises StepError if the host refuses."""
    systemctl("--no-block", "reboot")
