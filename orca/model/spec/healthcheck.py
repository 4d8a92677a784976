"""A health check as Docker defines it: in an image, in a Compose file, or partly in each."""

from typing import Final

import msgspec


class Healthcheck(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """A command that decides whether a replica gets traffic. Empty and zero fields come from the image.

    `retries` consecutive failures make the replica unhealthy, and one success healthy again. Until the first success,
    failures within `start_period_s` do not count. An unhealthy replica keeps running unless `restarts` is set.
    """

    command: tuple[str, ...] = ()
    interval_s: float = 0.0
    timeout_s: float = 0.0
    retries: int = 0
    start_period_s: float = 0.0
    start_interval_s: float = 0.0
    restarts: bool = False

    def over(self, base: Healthcheck) -> Healthcheck:
        """Fill the unset fields from `base`."""
        return Healthcheck(**{name: getattr(self, name) or getattr(base, name) for name in self.__struct_fields__})


DOCKER_DEFAULTS: Final = Healthcheck(interval_s=30.0, timeout_s=30.0, retries=3, start_interval_s=5.0)


def command_of_test(test: tuple[str, ...]) -> tuple[str, ...]:
    """Return the command of a `CMD` or `CMD-SHELL` test; empty for any other.

    Docker runs `CMD-SHELL` with /bin/sh even if the image sets SHELL.
    """
    kind, words = test[:1], test[1:]
    if kind == ("CMD-SHELL",) and words:
        return ("/bin/sh", "-c", *words)
    return words if kind == ("CMD",) else ()
