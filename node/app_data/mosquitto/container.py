"""Put `start.sh` in front of the command of a Mosquitto container."""

from importlib.resources import files
from typing import Final

from msgspec.structs import replace

from node.runtime.image_identity import LocalImage
from orca.model.spec.service import ContainerImage, ServiceSpec

_OFFICIAL_ENTRYPOINT: Final = ("/docker-entrypoint.sh",)
_OFFICIAL_COMMAND: Final = ("/usr/sbin/mosquitto", "-c", "/mosquitto/config/mosquitto.conf")


def with_autosave(spec: ServiceSpec, image: LocalImage | None) -> ServiceSpec:
    """Return `spec` with the script as its entrypoint. `image` is None before a pull."""
    source = spec.source
    assert isinstance(source, ContainerImage), "only a container gets a setting"
    if source.entrypoint is not None:
        words = (*source.entrypoint, *(source.command or ()))
    elif image is None or image.is_opaque:
        words = (*_OFFICIAL_ENTRYPOINT, *(source.command or _OFFICIAL_COMMAND))
    else:
        words = (*image.entrypoint, *(source.command or image.command))

    script = files(__package__).joinpath("start.sh").read_text()
    start = ("sh", "-c", 'eval "$ORCA_MOSQUITTO_START"', "orca-mosquitto")
    source = replace(source, entrypoint=start, command=words)
    return replace(spec, source=source, env=spec.env | {"ORCA_MOSQUITTO_START": script})
