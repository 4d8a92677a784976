"""`python -m tests.process.daemon.short_timers ARGS`: Orca with shorter values for timers that have no setting.

SIGUSR1 moves its wall clock forward to one second before the next minute, when a schedule is due.
"""

import signal
from unittest import mock

import msgspec

from node.core.clock.real_clock import SystemClock
from node.monitoring.alert_rules import THRESHOLD_RULES
from orca.cli.main import main

PROGRAM = ("tests.process.daemon.short_timers",)
CONSTANTS = {
    "consensus.scheduler.autoscaling.UP_S": 2.0,
    "consensus.scheduler.placement.relocation_policy.UNHEARD_MS": 5000,
    "node.alerts.notifications.backoff.INTERVAL_S": 1.0,
    "node.alerts.notifications.backoff.RETRY_S": 1.0,
    "node.services.autoscaling.driver.INTERVAL_S": 1.0,
    "node.services.cron.scheduler.SLEEP_MAX_S": 0.5,
}
ALERT_HOLD_S = {"error_share": 3.0, "memory_share": 3.0}


def skip_to_next_minute(*_):
    wall = SystemClock.wall
    offset_ms = max(0, 59_000 - wall(None) % 60_000)
    SystemClock.wall = lambda self: wall(self) + offset_ms
    boot_ms = SystemClock.boot_ms  # as in a suspend, because a node ignores a jump of the wall clock alone
    SystemClock.boot_ms = lambda self: boot_ms(self) + offset_ms


if __name__ == "__main__":
    for name, value in CONSTANTS.items():
        mock.patch(name, value).start()
    for rule in THRESHOLD_RULES:
        msgspec.structs.force_setattr(rule, "hold_s", ALERT_HOLD_S.get(rule.figure, rule.hold_s))
    signal.signal(signal.SIGUSR1, skip_to_next_minute)
    main()
