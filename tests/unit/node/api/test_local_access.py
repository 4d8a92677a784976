"""The rules that decide which local users may call the API."""

import pytest

from node.api.local_access.driver import LocalAccess
from node.api.local_access.policy import (
    LoopbackTrust,
    Process,
    ProcessKind,
    decide,
    infer_process,
    loopback_trust,
)
from orca.config import decode_config
from orca.errors import InvalidConfigError


@pytest.mark.parametrize(
    ("process", "is_admin_user", "is_admitted"),
    [
        (Process(uid=7), True, True),
        (Process(uid=7), False, False),
        (Process(uid=7, groups=frozenset({50})), False, True),
        (Process(uid=7, groups=frozenset({50}), kind=ProcessKind.CONTAINER), False, False),
        (Process(uid=7, kind=ProcessKind.ENGINE), True, False),
        (Process(uid=8), True, False),
        (None, True, False),
    ],
)
def test_only_an_ordinary_process_of_an_admin_is_admitted(process, is_admin_user, is_admitted):
    assert (not decide("ann", 7, process, is_admin_user=is_admin_user, admin_gid=50).denial) == is_admitted


def test_unprivileged_node_assumes_the_worst_candidate():
    shell, engine = Process(uid=0, groups=frozenset({50})), Process(uid=0, kind=ProcessKind.ENGINE)
    assert infer_process(0, [shell, engine]) == Process(uid=0)
    assert infer_process(0, [engine]) == engine
    assert infer_process(0, [shell, Process(uid=9, kind=ProcessKind.CONTAINER)]).kind is ProcessKind.CONTAINER
    assert infer_process(0, [shell, Process(uid=0, kind=ProcessKind.NODE)]).kind is ProcessKind.NODE
    assert infer_process(7, [shell]) is None


@pytest.mark.parametrize(
    ("text", "in_new_cluster", "in_old_cluster"),
    [
        ("", "admins", "everyone"),
        ("api.trust_loopback = true", "everyone", "everyone"),
        ("api.trust_loopback = false", "nobody", "nobody"),
        ('api.trust_loopback = "admins"', "admins", "admins"),
        ('api.admin_group = "ops"', "admins", "admins"),
        ('api_host = "0.0.0.0"', "nobody", "nobody"),
        ('api_host = "0.0.0.0"\napi.admin_group = "ops"', "admins", "admins"),
    ],
)
def test_configuration_overrides_the_default_of_the_cluster(text, in_new_cluster, in_old_cluster):
    config = decode_config(text.encode(), filename="cluster.toml")
    assert loopback_trust(config, cluster_identifies_users=True) is LoopbackTrust(in_new_cluster)
    assert loopback_trust(config, cluster_identifies_users=False) is LoopbackTrust(in_old_cluster)


@pytest.mark.parametrize("text", ['trust_loopback = "yes"', 'trust_loopback = true\nadmin_group = "ops"'])
def test_bad_setting_names_the_valid_one(text):
    with pytest.raises(InvalidConfigError) as caught:
        decode_config(f"[api]\n{text}".encode(), filename="cluster.toml")
    assert '"admins"' in caught.value.message + caught.value.problems[0].allowed


@pytest.mark.parametrize("group", ["no-such-group", "a\0b"])
def test_unknown_group_is_rejected(group):
    with pytest.raises(InvalidConfigError, match="admin_group"):
        LocalAccess(0, group)
