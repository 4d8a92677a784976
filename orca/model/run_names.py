"""Recognize the runs of a service by their names, which outlive their specs. No I/O."""

import re
from typing import Final

from orca.model.ids import ServiceId

_RUN_SUFFIX: Final = re.compile(r"-(?:\d{12}|(?:\d{14}|run)-[0-9a-f]{6})$")


def owner_of(service: ServiceId) -> ServiceId:
    """Return the service of a scheduled, event-triggered or one-off run; otherwise `service` itself."""
    return ServiceId(_RUN_SUFFIX.sub("", service))
