"""Build the `cluster.toml` of a host. No I/O."""

import json
import re
import tomllib
from typing import Any, Final

from orca.config import NodeConfig, decode_config
from orca.errors import InvalidConfigError
from orca.text import decode_text

Settings = dict[str, Any]
_HOST_KEYS: Final = ("name", "data_dir", "advertise", "gossip.advertise", "public.addresses", "witness")
"""Chosen for each host by the installer."""
_HOST_OPTIONS: Final = {"public.addresses": "--public-address HOST=IP", "witness": "--witness"}
_ADDRESS_KEYS: Final = ("listen", "api_host", "http_host", "gossip.host")
_COMMON_ADDRESSES: Final = ("0.0.0.0", "::", "127.0.0.1", "::1")  # noqa: S104 - only compared


def parse_settings(content: bytes, filename: str) -> Settings:
    """Return the keys of a valid `cluster.toml`. Raises InvalidConfigError."""
    decode_config(content, filename=filename)
    return tomllib.loads(decode_text(content, filename))


def check_shared(settings: Settings, filename: str) -> None:
    """Raise InvalidConfigError if the settings cannot apply to several hosts."""
    for key in _HOST_KEYS:
        table, name = _find(settings, key)
        if name in table:
            instead = f", and pass {_HOST_OPTIONS[key]}" if key in _HOST_OPTIONS else ""
            raise InvalidConfigError(
                f"{filename}: {key} is chosen for each host", hint=f"remove it from the file{instead}"
            )


def inherited(settings: Settings) -> Settings:
    """Return the settings of a member without those that describe its host."""
    copy = merged(settings)
    for key in (*_HOST_KEYS, *_ADDRESS_KEYS, "labels", "docker_url"):
        table, name = _find(copy, key)
        if table.get(name) not in _COMMON_ADDRESSES:
            table.pop(name, None)
    return copy


def merged(*layers: Settings) -> Settings:
    """Merge tables key by key. Later layers win."""
    result: Settings = {}
    for layer in layers:
        for key, value in layer.items():
            result[key] = merged(result.get(key, {}), value) if isinstance(value, dict) else value
    return result


def config_of(settings: Settings) -> NodeConfig:
    """Return the configuration with these settings. Raises InvalidConfigError."""
    return decode_config(render_settings(settings).encode(), filename="cluster.toml")


def render_settings(settings: Settings, prefix: str = "") -> str:
    """Return the settings as TOML."""
    values, tables = "", ""
    for key, value in settings.items():
        name = key if re.fullmatch(r"[A-Za-z0-9_-]+", key) else _value(key)
        if isinstance(value, dict):
            tables += f"\n[{prefix}{name}]\n{render_settings(value, f'{prefix}{name}.')}"
        else:
            values += f"{name} = {_value(value)}\n"
    return values + tables


def _value(value: Any) -> str:
    return repr(value) if isinstance(value, float) else json.dumps(value, ensure_ascii=False).replace("\x7f", r"\u007f")


def _find(settings: Settings, key: str) -> tuple[Settings, str]:
    section, _, name = key.rpartition(".")
    return settings.get(section, {}) if section else settings, name
