"""Top-level declarations of a Compose file, and a service entry in that context."""

from collections.abc import Mapping

import msgspec

from orca.model.ids import ProjectName, ServiceName
from orca.model.spec.mount_options import MountOptions
from orca.specs.typed_cursor import Item


class Declared(msgspec.Struct, frozen=True, kw_only=True):
    """Top-level declarations of a Compose file, by name.

    `volumes` maps to the actual volume name; `configs` and `secrets` map to their definitions.
    """

    networks: frozenset[str]
    volumes: Mapping[str, str]
    configs: Mapping[str, Item]
    secrets: Mapping[str, Item]
    network_definitions: Mapping[str, Item] = {}
    volume_options: Mapping[str, MountOptions] = {}
    services: Mapping[str, Item] = {}


class ComposeService(msgspec.Struct, frozen=True, kw_only=True):
    """An unread service entry and its context in the file.

    `names` maps every service to its Orca name. `inactive` holds the services disabled by profiles. `completes` means
    that another service waits for this one to complete.
    """

    item: Item
    raw_name: str
    name: ServiceName
    project: ProjectName
    names: Mapping[str, ServiceName]
    inactive: frozenset[str]
    completes: bool
    declared: Declared
