"""The table of the servers that Orca starts with a setting, so that they store their writes without delay.

A deploy marks such a service with `has_append_only_file`, which is named after the first of them. Its node then puts
a script in front of the container's command: see `node.app_data.write_settings`.
"""

import re
from collections.abc import Callable
from posixpath import basename
from typing import Final, NamedTuple

from orca.model.apps.redis_server import can_get_append_only_file, official_program
from orca.model.spec.service import ContainerImage, ServiceSpec
from orca.model.volumes.storage import pinned_volumes

_MOSQUITTO_IMAGE: Final = re.compile(r"(.*/)?eclipse-mosquitto([:@][^/]*)?")


class WriteSetting(NamedTuple):
    """What Orca does for the makers' own images of one server.

    It `can_apply` the setting unless the service's command or volumes rule that out. `effect` is for the deploy to say.
    """

    is_image: Callable[[ServiceSpec], bool]
    can_apply: Callable[[ServiceSpec], bool]
    data_directory: str
    effect: str


def _is_mosquitto(spec: ServiceSpec) -> bool:
    return isinstance(spec.source, ContainerImage) and _MOSQUITTO_IMAGE.fullmatch(spec.source.image) is not None


def _starts_mosquitto_on_a_volume(spec: ServiceSpec) -> bool:
    """A shell script in the command would hide the name of the configuration file."""
    assert isinstance(spec.source, ContainerImage), "it is Mosquitto's image"
    words = (*(spec.source.entrypoint or ()), *(spec.source.command or ()))
    return (not words or "mosquitto" in map(basename, words)) and bool(pinned_volumes(spec))


REDIS: Final = WriteSetting(
    is_image=lambda spec: bool(official_program(spec)),
    can_apply=can_get_append_only_file,
    data_directory="/data",
    effect="writes each change to an append-only file before it replies",
)
MOSQUITTO: Final = WriteSetting(
    is_image=_is_mosquitto,
    can_apply=_starts_mosquitto_on_a_volume,
    data_directory="/mosquitto/data",
    effect="saves its messages after each change",
)


def write_setting_of(spec: ServiceSpec) -> WriteSetting | None:
    """Return the setting for the service's image, if there is one."""
    return next((setting for setting in (REDIS, MOSQUITTO) if setting.is_image(spec)), None)


def can_get_write_setting(spec: ServiceSpec) -> bool:
    """Return whether Orca can start the service with a setting of the table."""
    setting = write_setting_of(spec)
    return setting is not None and setting.can_apply(spec)
