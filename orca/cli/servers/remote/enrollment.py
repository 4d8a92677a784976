"""Configure and start the host's node. Every step can be repeated, and none deletes data."""

import json
import os
import socket
from pathlib import Path
from typing import Any, Final

from orca.cli.servers.remote.daemon import (
    CONFIG_FILE,
    DATA_DIR,
    SETUP_FILE,
    UNIT_FILE,
    NodeState,
    node_state,
    read_setup,
)
from orca.cli.servers.remote.programs import StepError, run, systemctl, unit_property, write_file
from orca.cli.servers.remote.releases import link_programs, python_of

_CONFIG_LINK: Final = DATA_DIR / CONFIG_FILE.name
"""The unit reads its settings through this link. Without its data it then fails, instead of creating a new cluster."""


def start_docker() -> None:
    """Start Docker unless it is running."""
    with socket.socket(socket.AF_UNIX) as engine:
        if engine.connect_ex("/var/run/docker.sock") == 0:
            return
    if unit_property("docker.service", "LoadState") != "loaded":
        raise StepError("Docker is installed, but does not listen at /var/run/docker.sock", "start it and try again")
    systemctl("start", "docker.service")


def prepare(backup_dir: str, admin_group: str, admin: str) -> None:
    """Create the directory and the group that the settings name, and add `admin` to it. Each may be empty."""
    if backup_dir:
        Path(backup_dir).mkdir(mode=0o700, parents=True, exist_ok=True)
    if admin_group:
        run(f"create the group {admin_group}", "groupadd", "--force", "--system", "--", admin_group)
    if admin:
        run(f"add {admin} to the group {admin_group}", "usermod", "--append", "--groups", admin_group, "--", admin)


def create_cluster(release: str, name: str, address: str, config: str, hosts: list[str]) -> None:
    """Start the first node of a cluster for `hosts`."""
    _record(name=name, founded_for=read_setup().get("founded_for", hosts))
    start_node(release, name, address, config)


def restore_state(  # noqa: PLR0913, PLR0917 - a remote call takes plain values
    release: str,
    name: str,
    address: str,
    config: str,
    hosts: list[str],
    source: list[str],
    secrets: dict[str, str],
    flags: list[str],
) -> str:
    """Prepare the data directory for `create_cluster` from a backup, and return the warnings.

    `source` has the repository, the backup's ID or time, and the flags that a repetition must have too.
    """
    _record(name=name, founded_for=read_setup().get("founded_for", hosts))
    _write_config(CONFIG_FILE, config)
    restore = ("up", f"--restore={source[0]}", f"--at={source[1]}", f"--restore-nodes={len(hosts)}", "--restore-only")
    warnings = run(
        "restore the cluster",
        python_of(release).with_name("orca"),
        *restore,
        *source[2:],
        *flags,
        *_options(name, address),
        env=os.environ | secrets,
    )
    _record(restored_from=source)
    return warnings


def join_cluster(release: str, name: str, address: str, config: str, cluster: str, peer: str, token: str) -> None:
    """Join, and only then install the unit: with an empty data directory it would create a second cluster."""
    _record(name=name, cluster=cluster)
    _write_config(CONFIG_FILE, config)
    join = ("join", peer, "--join-only", "--token-file", "/dev/stdin", *_options(name, address))
    run("join the cluster", python_of(release).with_name("orca"), *join, stdin=token)
    _install_unit(release, name, address)


def start_node(release: str, name: str, address: str, config: str) -> None:
    """Start the node. One that has a unit keeps its release and options."""
    _write_config(CONFIG_FILE, config)
    if UNIT_FILE.exists():
        systemctl("daemon-reload")
        systemctl("start", UNIT_FILE.name)
    else:
        _install_unit(release, name, address)


def _install_unit(release: str, name: str, address: str) -> None:
    link_programs(release)
    run("start the node", python_of(release).with_name("orca"), "system", "install", *_options(name, address))


def reconfigure(config: str) -> None:
    """Reload the running node with another configuration, or else keep the present one."""
    state = node_state()
    _write_config(Path(state.config_file), config)
    try:
        systemctl("reload", state.unit)
    except StepError as error:
        write_file(Path(state.config_file), state.config, 0o600)
        systemctl("restart", state.unit)
        raise StepError(
            "the node failed to start with the new settings, and runs with the previous ones",
            f"see `journalctl -u {state.unit}` on that host",
        ) from error


def finish() -> NodeState:
    """Complete the setup of a running node, which may have been interrupted after it started."""
    state = node_state()
    if not state.is_running:
        raise StepError("the node has stopped", "see `orca system status` on that host")
    if read_setup() and state.unit and Path(state.data_dir) == DATA_DIR.resolve():
        _record(cluster=state.cluster)
        systemctl("enable", state.unit)
    return state


def _options(name: str, address: str) -> tuple[str | Path, ...]:
    listen = ("--listen", "::") if ":" in address else ()
    return ("--data-dir", DATA_DIR, "--config", _CONFIG_LINK, "--name", name, "--advertise", address, *listen)


def _record(**fields: Any) -> None:
    DATA_DIR.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_file(SETUP_FILE, json.dumps(read_setup() | fields), 0o600)
    if not _CONFIG_LINK.is_symlink():
        _CONFIG_LINK.symlink_to(CONFIG_FILE)


def _write_config(path: Path, config: str) -> None:
    if path.exists() and (previous := path.read_text("utf-8")) != config:
        write_file(path.with_name(f"{path.name}.previous"), previous, 0o600)
    write_file(path, config, 0o600)
