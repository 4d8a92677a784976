"""The decisions of `orca init`, `orca nodes add` and `orca upgrade`, and the files that they send."""

import ast
import sys
import tomllib
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from orca.cli.servers import remote
from orca.cli.servers.addresses import (
    Probe,
    candidate_addresses,
    choose_addresses,
    parse_advertised,
    parse_public_addresses,
)
from orca.cli.servers.commands import read_settings
from orca.cli.servers.join_plan import choose_first_host, node_names
from orca.cli.servers.node_settings import inherited, render_settings
from orca.cli.servers.prerequisites import Survey, btrfs_warning, buildkit_hint, check_platform, packages_to_install
from orca.cli.servers.remote.daemon import NodeState
from orca.cli.servers.remote.trial import without_settings_of
from orca.cli.servers.upgrade_plan import check_hosts, check_members, check_revival, quorum_risk
from orca.cli.systemd.unit_file import SYSTEM_UNIT_DROP_IN
from orca.client.ssh import parse_destination
from orca.errors import ConflictError, InvalidConfigError, InvalidRequestError, NotAvailableError
from orca.model.nodes.quorum import QuorumReply

SURVEYS = {name: Survey(hostname=name) for name in "abc"}
FRESH = NodeState()
JOINING = NodeState(has_data=True, cluster="c-1")
MEMBER = replace(JOINING, is_running=True, version="0.7.0", unit="orca.service", node="a")
FOUNDING = NodeState(has_data=True, founded_for=(SURVEYS["a"].identity, SURVEYS["b"].identity))
FOUNDER = replace(MEMBER, founded_for=FOUNDING.founded_for)


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def quorum(voters_alive=3, **third):
    members = [{"id": name, "name": name, "role": "voter", "state": "alive", "lag": 0} for name in "abc"]
    members[0]["role"] = "leader"
    members[2] |= third
    fields = dict.fromkeys(("term", "epoch", "commit_index", "applied_index", "wanted"), 3)
    fields |= {"leader": "a", "has_quorum": True, "voters_alive": voters_alive, "members": members}
    return msgspec.convert({"observation": {"observer": "a", "at_ms": 0, "state_revision": 1}, **fields}, QuorumReply)


@pytest.mark.parametrize(("a", "b"), [(FOUNDING, FRESH), (FOUNDER, FRESH), (FOUNDER, JOINING), (FOUNDER, MEMBER)])
def test_repeated_init_keeps_its_first_host_in_any_order(a, b):
    assert choose_first_host({"a": a, "b": b}, SURVEYS) == choose_first_host({"b": b, "a": a}, SURVEYS) == "a"


@pytest.mark.parametrize(
    "states",
    [
        {"c": FRESH, "a": FOUNDER},
        {"a": FRESH, "b": MEMBER},
        {"a": FRESH, "b": JOINING},
        {"a": FOUNDING, "b": FOUNDING},
        {"a": FOUNDER, "b": replace(MEMBER, cluster="c-2")},
        {"a": FOUNDER, "b": NodeState(has_data=True)},
    ],
)
def test_init_refuses_hosts_with_other_data(states):
    with pytest.raises(ConflictError):
        choose_first_host(states, SURVEYS)


def test_equal_hostnames_get_numbers():
    surveys = dict.fromkeys("abc", Survey(hostname="Debian.local"))
    names = node_names({"a": FRESH, "b": NodeState(name="debian"), "c": FRESH}, surveys, ["debian-2"])
    assert names == {"a": "debian-3", "b": "debian", "c": "debian-4"}


def test_only_missing_and_unfinished_packages_are_installed():
    survey = Survey(system="ubuntu 24.04", missing="wg", unfinished="rsync")
    assert packages_to_install("a", survey, needs_docker=True) == ("rsync", "wireguard-tools")


def test_ubuntu_26_04_gets_docker_with_buildx():
    survey = Survey(system="ubuntu 26.04", missing="certificates docker restic")
    assert {"ca-certificates", "docker.io", "docker-buildx", "restic"} <= {
        *packages_to_install("a", survey, needs_docker=True)
    }


@pytest.mark.parametrize("system", ["debian 12", "debian 13", "ubuntu 24.04", "ubuntu 26.04"])
def test_supported_system_gets_btrfs_progs_without_a_warning(system):
    survey = Survey(system=system, missing="btrfs")
    assert (packages_to_install("a", survey, needs_docker=True), btrfs_warning("a", survey)) == (("btrfs-progs",), "")


def test_other_system_without_btrfs_progs_is_accepted_with_a_warning():
    survey = Survey(system="rocky 9", missing="btrfs restic")
    assert packages_to_install("a", survey, needs_docker=True) == ()
    assert "a runs rocky 9 and lacks btrfs-progs" in btrfs_warning("a", survey)
    assert not btrfs_warning("a", Survey(system="rocky 9", missing="restic"))


def test_kernel_without_btrfs_gets_advice_for_its_system():
    warning = btrfs_warning("a", Survey(system="rocky 9.4", missing="btrfs", kernel_lacks="btrfs"))
    assert "ELRepo" in warning
    assert "EPEL" in warning
    assert "modules of the running kernel" in btrfs_warning("a", Survey(system="debian 12", kernel_lacks="btrfs"))


def test_only_debian_12_without_buildx_is_told_to_download_it():
    assert "https://github.com/docker/buildx/releases/" in buildkit_hint(Survey(system="debian 12"))
    assert not buildkit_hint(Survey(system="debian 12", buildx="github.com/docker/buildx v0.29.1"))
    assert not buildkit_hint(Survey(system="debian 13"))


def test_other_system_is_accepted_only_if_nothing_is_missing():
    assert packages_to_install("a", Survey(system="fedora 42", missing="docker"), needs_docker=False) == ()
    with pytest.raises(InvalidRequestError, match="Docker; rsync"):
        packages_to_install("a", Survey(system="fedora 42", missing="docker rsync"), needs_docker=True)


@pytest.mark.parametrize(
    ("advertise", "unreachable", "expected"),
    [
        ([], [], "10.0.0.2"),
        ([], ["10.0.0.2"], "10.1.0.2"),
        ([], ["10.0.0.2", "10.1.0.2"], "11.0.0.2"),
        (["10.1.0.0/16"], [], "10.1.0.2"),
        (["root@a=203.0.113.4"], [], "203.0.113.4"),
    ],
)
def test_address_is_the_best_reachable_one(advertise, unreachable, expected):
    interfaces = ["fd00::2/64", "11.0.0.2/24", "10.0.0.2/24", "10.1.0.2/24"]
    found = candidate_addresses("a", interfaces, "11.0.0.2", parse_advertised(advertise, ["a"]), [""])
    assert choose_addresses({"a": found}, [Probe("b", "a", one, "7946/udp") for one in unreachable], {}) == {
        "a": expected
    }


def test_added_host_prefers_the_network_of_the_members():
    found = candidate_addresses("a", ["10.0.0.2/24", "10.1.0.2/24"], "10.0.0.2", parse_advertised([], []), ["10.1.0.1"])
    assert found == ["10.1.0.2", "10.0.0.2"]


@pytest.mark.parametrize("text", ["", "eth0", "a=", "b=10.0.0.1"])
def test_invalid_advertise_is_rejected(text):
    with pytest.raises(InvalidRequestError):
        parse_advertised([text], ["a"])


HOSTS = [parse_destination(text) for text in ("root@a", "gateway:2201", "root@gateway:2202")]


def test_each_host_gets_its_own_public_addresses():
    texts = ["a=203.0.113.1", "root@a=2001:DB8:0::1", "a=203.0.113.1", "gateway:2202=203.0.113.2"]
    assert parse_public_addresses(texts, HOSTS) == {HOSTS[0]: ["203.0.113.1", "2001:db8::1"], HOSTS[2]: ["203.0.113.2"]}


@pytest.mark.parametrize(
    "text",
    ["203.0.113.1", "a=", "a=example.com", "a=127.0.0.1", "a=10.0.0.0/8", "b=203.0.113.1", "gateway=203.0.113.1"],
)
def test_invalid_public_address_is_rejected(text):
    with pytest.raises(InvalidRequestError):
        parse_public_addresses([text], HOSTS)


def test_settings_keep_any_text():
    settings = {"labels": {'a.b"': "é😀\n\x7f\\"}, "docker": False, "x": {"y": {"z": float("inf")}, "list": ["$a"]}}
    assert tomllib.loads(render_settings(settings)) == settings


def test_settings_of_one_host_reach_no_other(tmp_path):
    own = {"name": "a", "labels": {"zone": "a"}, "listen": "10.0.0.1"}
    assert inherited({**own, "api_host": "0.0.0.0", "http_port": 81}) == {"api_host": "0.0.0.0", "http_port": 81}
    write(tmp_path, {"cluster.toml": render_settings(own)})
    with pytest.raises(InvalidConfigError):
        read_settings(str(tmp_path / "cluster.toml"))


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"version": "0.10.0"}, ConflictError),
        ({"cluster": "c-2"}, ConflictError),
        ({"unit": ""}, ConflictError),
        ({"is_running": False}, NotAvailableError),
    ],
)
def test_upgrade_refuses_downgrades_and_unfit_hosts(change, error):
    check_hosts({"a": MEMBER}, "0.7.0")
    with pytest.raises(error):
        check_hosts({"a": MEMBER, "b": replace(MEMBER, **change)}, "0.7.0")


def test_upgrade_needs_every_member():
    with pytest.raises(InvalidRequestError, match="b, c"):
        check_members({"a": MEMBER}, quorum())
    with pytest.raises(NotAvailableError):
        check_members({"a": MEMBER}, quorum(state="failed"))


@pytest.mark.parametrize(
    "fault", [{"state": "suspect"}, {"lag": 500}, {"lag": None}, {"contact_age_ms": 9000}, {"voters_alive": 2}]
)
def test_no_node_restarts_while_another_voter_is_unwell(fault):
    assert not quorum_risk(quorum())
    assert quorum_risk(quorum(**fault))


def test_upgrade_orders_a_hand_written_unit_after_docker_and_keeps_its_settings():
    own = "[Unit]\nAfter=vpn.service\n[Service]\n MemoryMin = 1G\n#OOMScoreAdjust=5\n"
    settings = dict(
        line.split("=") for line in without_settings_of([own], SYSTEM_UNIT_DROP_IN).splitlines() if "=" in line
    )
    assert settings.keys() == {"After", "OOMScoreAdjust"}
    assert {"docker.service", "network.target"} <= set(settings["After"].split())


def test_stranded_node_is_not_started_with_a_release_that_its_cluster_cannot_move_to():
    stranded = replace(JOINING, has_unit=True, is_stranded=True)
    check_revival({"a": stranded, "b": stranded}, "0.7.0")
    check_revival({"a": stranded, "b": MEMBER}, "0.7.0")
    with pytest.raises(ConflictError, match="cannot downgrade"):
        check_revival({"a": stranded, "b": replace(MEMBER, version="0.8.0")}, "0.7.0")
    with pytest.raises(ConflictError, match="different clusters"):
        check_revival({"a": replace(stranded, cluster="c-2"), "b": MEMBER}, "0.7.0")


@pytest.mark.parametrize(
    ("survey", "reason"),
    [(Survey(platform_problem="it has musl"), "it has musl"), (Survey(platform="osx-arm64"), "Linux")],
)
def test_host_without_a_build_is_rejected(survey, reason):
    check_platform("a", Survey(platform="linux-aarch64"))
    with pytest.raises(InvalidRequestError, match=reason):
        check_platform("a", survey)


def test_remote_modules_need_only_the_standard_library():
    loaded = set()
    for name in remote.MODULES:
        nodes = list(ast.walk(ast.parse(Path(remote.__file__).with_name(f"{name}.py").read_text())))
        imported = {one.module for one in nodes if isinstance(one, ast.ImportFrom)} - loaded
        imported |= {alias.name for one in nodes if isinstance(one, ast.Import) for alias in one.names}
        assert {one.partition(".")[0] for one in imported} <= sys.stdlib_module_names, name
        loaded.add(f"{remote.__name__}.{name}")


def test_witness_gets_no_engine_or_storage_packages():
    survey = Survey(system="debian 12", missing="certificates docker btrfs rsync wg wireguard")
    assert packages_to_install("a", survey, needs_docker=True, is_witness=True) == ("ca-certificates",)


def test_new_node_does_not_inherit_the_role_of_a_witness():
    assert inherited({"witness": True}) == {}
