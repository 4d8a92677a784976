"""The options that configure a node, and their conversion to a configuration and back to a command line."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

import asyncclick as click

from orca.cli.parser_and_dispatch import option, run_without_loop

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orca.config import GossipSection, NodeConfig

NODE_OPTIONS = (
    option(
        "--data-dir",
        metavar="DIR",
        help="State directory (default: $ORCA_DATA_DIR, /var/lib/orca for root, else ~/.local/share/orca).",
    ),
    option("--name", metavar="NAME", help="Node name (default: the hostname)."),
    option("--api", metavar="HOST:PORT", help="API listen address (default: 127.0.0.1:6880)."),
    option("--http", metavar="[HOST:]PORT", help="HTTP ingress address (default: 80, or 8080 if that is denied)."),
    option(
        "--https",
        "https_port",
        type=click.IntRange(0, 65535),
        metavar="PORT",
        help="HTTPS ingress port (default: 443, or 8443).",
    ),
    option("--listen", metavar="IP", help="Listen address for gossip and mesh (default: 0.0.0.0)."),
    option("--advertise", metavar="IP", help="Address advertised to other nodes (default: from the default route)."),
    option("--gossip", metavar="[IP:]PORT", help="Gossip address, UDP and TCP (default: 7946)."),
    option("--rpc", metavar="[HOST:]PORT", help="Serve Serf RPC for the `serf` CLI; requires a key."),
    option("--rpc-key-file", metavar="FILE", help="File with the auth key for --rpc (overrides gossip.rpc.key)."),
    option("--agent", metavar="[HOST:]PORT", help="Delegate gossip to the Serf agent at this RPC address."),
    option("--agent-key-file", metavar="FILE", help="File with the agent's rpc_auth key (overrides gossip.agent.key)."),
    option(
        "--mesh", "mesh_port", type=click.IntRange(0, 65535), metavar="PORT", help="Node-to-node port (default: 6881)."
    ),
    option("--seed", "seeds", multiple=True, metavar="HOST[:PORT]", help="Additional gossip seed (repeatable)."),
    option(
        "--port-offset", type=int, metavar="N", help="Offset added to every port, to run several nodes on one host."
    ),
    option("--label", "labels", multiple=True, metavar="KEY=VALUE", help="Node label (repeatable)."),
    option("--config", "config_file", metavar="FILE", help="TOML configuration file; flags take precedence."),
    option("--log-format", type=click.Choice(["human", "json"]), help="Log format."),
    option("--no-docker", "without_docker", is_flag=True, help="Disable Docker and run only WebAssembly."),
    option("--witness", "is_witness", is_flag=True, help="Only vote, so that two servers can fail over."),
    option("--no-witness", "is_full", is_flag=True, help="Make a witness a full node."),
)


def node_arguments(values: dict[str, Any]) -> tuple[str, ...]:
    """Return the arguments that set `values`, with absolute paths, so that they mean the same in any directory."""
    arguments: list[str] = []
    for one in NODE_OPTIONS:
        value = values.get(str(one.name))
        if one.is_flag:
            arguments += one.opts[:1] if value else ()
        elif value is not None:
            for item in value if one.multiple else (value,):
                arguments += one.opts[0], str(Path(item).absolute() if one.metavar in {"FILE", "DIR"} else item)
    return tuple(arguments)


def parse_node_arguments(arguments: Sequence[str]) -> dict[str, Any]:
    """Return the values of the node options in `arguments`, ignoring all others. Raises click.UsageError."""
    settings = {"ignore_unknown_options": True, "allow_extra_args": True}
    command = click.Command("orca up", params=list(NODE_OPTIONS), context_settings=settings)
    return dict(run_without_loop(command.make_context("orca up", list(arguments))).params)


def read_config(config_file: str | None) -> NodeConfig:
    """Load `config_file`, or return the defaults. Raises InvalidConfigError."""
    from orca.config import NodeConfig, decode_config
    from orca.errors import InvalidConfigError

    if config_file is None:
        return NodeConfig()
    try:
        text = Path(config_file).read_bytes()
    except OSError as error:
        raise InvalidConfigError(f"cannot read {config_file}: {error.strerror}") from error
    return decode_config(text, filename=config_file)


def node_config(config_file: str | None, values: dict[str, Any]) -> NodeConfig:
    """Load `config_file` and apply command-line overrides.

    Raises InvalidConfigError for the file and InvalidRequestError for the options.
    """
    return apply_node_options(read_config(config_file), values)


def apply_node_options(config: NodeConfig, values: dict[str, Any]) -> NodeConfig:
    """Return `config` with the command-line overrides. Raises InvalidRequestError."""
    import msgspec

    from orca.config import LogFormat
    from orca.errors import InvalidRequestError

    changes: dict[str, Any] = {
        key: values[key]
        for key in ("data_dir", "name", "port_offset", "mesh_port", "https_port", "listen", "advertise")
        if values[key] is not None
    }
    if values["api"] is not None:
        changes["api_host"], changes["api_port"] = parse_listener(values["api"], "--api", config.api_host)
    if values["http"] is not None:
        changes["http_host"], changes["http_port"] = parse_listener(values["http"], "--http", config.http_host)
    if values["labels"]:
        changes["labels"] = {**config.labels, **parse_labels(values["labels"])}
    if values["log_format"] is not None:
        changes["log_format"] = LogFormat(values["log_format"])
    if values["without_docker"]:
        changes["docker"] = False
    changes["witness"] = _witness_setting(config, values)
    try:
        changes["gossip"] = _gossip_section(config.gossip, values)
        return msgspec.structs.replace(config, **changes)
    except ValueError as error:
        raise InvalidRequestError(str(error)) from error


def _witness_setting(config: NodeConfig, values: dict[str, Any]) -> bool | None:
    """Return the role that the flags choose, or else that of `config`. Raises InvalidRequestError."""
    from orca.errors import InvalidRequestError

    if values.get("is_witness") and values.get("is_full"):
        raise InvalidRequestError("--witness and --no-witness are mutually exclusive")
    if values.get("is_witness"):
        return True
    return False if values.get("is_full") else config.witness


def _gossip_section(section: GossipSection, values: dict[str, Any]) -> GossipSection:
    """Apply command-line overrides to `section`. Raises InvalidRequestError or ValueError."""
    import msgspec

    from orca.config import GossipBackend
    from orca.errors import InvalidRequestError

    changes: dict[str, Any] = {}
    if values["gossip"] is not None:
        changes["host"], changes["port"] = parse_listener(values["gossip"], "--gossip", section.host)
    if values["seeds"]:
        changes["seeds"] = tuple(values["seeds"])
    for name in ("rpc", "agent"):
        place, key_file = values[name], values[f"{name}_key_file"]
        part: dict[str, Any] = {}
        if place is not None:
            part["host"], part["port"] = parse_listener(place, f"--{name}", getattr(section, name).host)
        if key_file is not None:
            part["key"] = _read_key(key_file, f"--{name}-key-file")
        if name == "rpc" and place is not None and not (section.rpc.key or key_file):
            raise InvalidRequestError(
                "--rpc requires a key: anyone who can reach the port could make this node leave",
                hint="add --rpc-key-file FILE",
            )
        if part:
            changes[name] = msgspec.structs.replace(getattr(section, name), **part)
    if values["agent"] is not None:
        changes["backend"] = GossipBackend.SERF
    return msgspec.structs.replace(section, **changes)


def _read_key(path: str, name: str) -> str:
    from orca.errors import InvalidRequestError
    from orca.text import read_text_file

    key = read_text_file(path).strip()
    if not key:
        raise InvalidRequestError(f"{name}: {path} is empty; it must contain the key")
    return key


def parse_listener(text: str, name: str, default_host: str) -> tuple[str, int]:
    """Parse `HOST:PORT`, `[V6]:PORT` or `PORT`. Raises InvalidRequestError."""
    from orca.errors import InvalidRequestError

    host, _, port = text.rpartition(":")
    host = host.removeprefix("[").removesuffix("]") or default_host
    if not (port.isdecimal() and int(port) <= 65535):
        raise InvalidRequestError(f"invalid {name} address {text!r}: expected HOST:PORT or PORT (0 to 65535)")
    return host, int(port)


def parse_labels(texts: tuple[str, ...]) -> dict[str, str]:
    """Parse `KEY=VALUE` arguments. Raises InvalidRequestError."""
    from orca.errors import InvalidRequestError

    labels = {}
    for text in texts:
        key, separator, value = text.partition("=")
        if not (separator and key):
            raise InvalidRequestError(f"invalid --label {text!r}: expected KEY=VALUE, such as zone=a")
        labels[key] = value
    return labels
