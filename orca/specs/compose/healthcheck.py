"""Read the `healthcheck` of a Compose service."""

from orca.model.spec.healthcheck import Healthcheck, command_of_test
from orca.model.spec.service import ProbeSpec, plain_probes
from orca.specs.error_collector import shown
from orca.specs.typed_cursor import Item, Section

_KEYS = ("test", "interval", "timeout", "retries", "start_period", "start_interval", "disable", "x-orca-restart")


def read_check(item: Item) -> Healthcheck | None:
    """Return the check, or None if it is disabled or invalid. What the file leaves out comes from the image."""
    table = Section(item, _KEYS, allows_extensions=True)
    test = table.get("test")
    if table.read("disable", Item.boolean, False):
        return None
    command = () if test is None else _read_test(test)
    if command is None:
        return None
    return Healthcheck(
        command=command,
        interval_s=table.read("interval", Item.duration, 0.0),
        timeout_s=table.read("timeout", Item.duration, 0.0),
        retries=table.read("retries", Item.integer, 0),
        start_period_s=table.read("start_period", Item.duration, 0.0),
        start_interval_s=table.read("start_interval", Item.duration, 0.0),
        restarts=table.read("x-orca-restart", Item.boolean, False),
    )


def read_healthcheck(item: Item) -> dict[str, ProbeSpec]:
    """Return the check as startup, readiness and liveness probes."""
    return plain_probes(read_check(item))


def _read_test(item: Item) -> tuple[str, ...] | None:
    """Return the command of `test`: empty for the image's, None if it is NONE or invalid."""
    if not item.is_list:
        text = item.text()
        if text == "NONE":
            item.ignore('read as ["NONE"], which disables the check; Compose would run a command named NONE')
        return None if text in (None, "NONE") else command_of_test(("CMD-SHELL", text or ""))
    words = item.strings()
    if (command := command_of_test(words)) or not words:
        return command
    if words[0] != "NONE":
        allowed = '["CMD", "pg_isready"], ["CMD-SHELL", "pg_isready -q"], ["NONE"]'
        item.refuse(f"unknown test type {shown(words[0])}", allowed)
    return None
