"""Find the bind mounts that a service file gives relative to itself, and decide which are configuration."""

import posixpath
import re
from collections.abc import Iterator
from typing import Final

import msgspec

from orca.model.ids import ServiceId
from orca.model.spec.service import MountKind, MountSpec
from orca.specs.reader_types import ReadService

_CONFIG_NAME: Final = re.compile(
    r".*\.(conf|cfg|cnf|ini|toml|ya?ml|hcl|properties|env|template|tmpl|vcl|sh|py|js|php|rb|lua|sql|html|css|pem|crt|key)"
    r"|.*(conf|settings).*\.(json|xml)|caddyfile|corefile|\.?htpasswd|\.htaccess",
    re.IGNORECASE,
)
_SETTINGS_PATH: Final = re.compile(
    r".*\.(cfg|ini|toml|ya?ml|properties|env|json|xml)|.*(conf|settings)[^/]*\.php|/(app|config|data)/.*\.conf",
    re.IGNORECASE,
)
_DATA_NAME: Final = re.compile(r".*\.(db|sqlite3?|log|json|csv|dat|state|leases)", re.IGNORECASE)


class RelativeBind(msgspec.Struct, frozen=True, kw_only=True):
    """A bind mount as written in the file at `where`. `asks_to_write`: it says `rw` or `read_only: false`."""

    service: ServiceId
    mount: MountSpec
    written: str
    where: str
    asks_to_write: bool

    def is_config_file(self) -> bool:
        """Return whether a file mounted without `ro` or `rw` looks like configuration. If unclear, it is data."""
        names = [posixpath.basename(path) for path in (self.mount.source, self.mount.target)]
        is_in_etc = "/etc/" in self.mount.target and not any(map(_DATA_NAME.fullmatch, names))
        return not self.asks_to_write and (is_in_etc or any(map(_CONFIG_NAME.fullmatch, names)))

    def is_data_file(self) -> bool:
        """Return whether the name is clearly that of a file that an application writes, such as a database."""
        return _DATA_NAME.fullmatch(self.mount.source) is not None and not self.mount.source.endswith(".json")

    def may_be_saved(self) -> bool:
        """Return whether a config file is of a kind that applications rewrite, and is not mounted read-only."""
        target = self.mount.target
        return not self.mount.read_only and "/etc/" not in target and _SETTINGS_PATH.fullmatch(target) is not None


def relative_binds(service: ReadService, filename: str) -> Iterator[RelativeBind]:
    """Yield the bind mounts of `service` whose source is a relative path."""
    for index, mount in enumerate(service.spec.mounts):
        if mount.kind is not MountKind.BIND or mount.shared or mount.content is not None:
            continue
        item = service.origin(f"mounts[{index}]")
        value = item.node.value
        if isinstance(value, dict):
            written, asks_to_write = str(value["source"].value), "read_only" in value and not mount.read_only
        else:
            written, *rest = str(value).split(":")
            asks_to_write = "rw" in rest[-1].split(",")
        if not written.startswith(("/", "~")):
            where = f"{item.node.file or filename}:{item.line}"
            yield RelativeBind(
                service=service.id, mount=mount, written=written, where=where, asks_to_write=asks_to_write
            )
