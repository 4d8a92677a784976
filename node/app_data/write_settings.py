"""Start a container with its setting from `orca.model.apps.write_settings`."""

from consensus.state.cluster import ServiceRecord
from node.app_data.mosquitto.container import with_autosave
from node.app_data.redis.container import with_append_only_file
from node.runtime.image_identity import LocalImage
from orca.model.apps.write_settings import MOSQUITTO, write_setting_of
from orca.model.spec.service import ServiceSpec


def with_start_script(spec: ServiceSpec, record: ServiceRecord, image: LocalImage | None) -> ServiceSpec:
    """Return `spec` with the script for its server as the entrypoint. `image` is None before a pull."""
    if write_setting_of(spec) is MOSQUITTO:
        return with_autosave(spec, image)
    return with_append_only_file(spec, record, image)
