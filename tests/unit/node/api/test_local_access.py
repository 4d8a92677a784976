"""The rules that decide which local users may call the API."""

from ipaddress import ip_network

import pytest

from node.api.local_access.driver import LocalAccess
from node.api.local_access.forwarded_requests import client_address, forwarding_evidence
from node.api.local_access.policy import (
    Exposure,
    LoopbackTrust,
    Process,
    ProcessKind,
    decide,
    infer_process,
    loopback_trust,
)
from orca.config import decode_config
from orca.errors import InvalidConfigError
from orca.http import Request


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


@pytest.mark.parametrize(
    ("name", "exposure", "result"),
    [
        ("script", Exposure(), "admin"),
        ("script", Exposure(listens=True), "admin"),
        ("proxy", Exposure(listens=True, network_port=443), "denied"),
        ("forwarder", Exposure(client_port=8000), "denied"),
        ("ssh", Exposure(remote_peer="192.0.2.1"), "denied"),
        ("tunnel", Exposure(remote_peer="192.0.2.1"), "reported"),
        ("hidden", None, "reported"),
    ],
)
def test_program_that_could_speak_for_others_is_denied_or_reported(name, exposure, result):
    access = LocalAccess(0, "")

    client = decide("root", 0, Process(uid=0, name=name, exposure=exposure), is_admin_user=True, admin_gid=None)
    access.remember_doubt(client, has_forwarded=False)

    assert bool(client.denial) == (result == "denied")
    assert bool(access.doubts) == (result == "reported")


@pytest.mark.parametrize(
    ("header", "is_forwarded"),
    [
        (("host", "127.0.0.1:6880"), False),
        (("host", "orca.example.com:6880"), False),
        (("host", "localhost"), False),
        (("host", "orca.example.com"), True),
        (("host", "localhost:8000"), True),
        *(((name, ""), True) for name in ("forwarded", "via", "x-forwarded-proto", "x-real-ip", "cf-connecting-ip")),
    ],
)
def test_request_shows_that_it_was_passed_on(header, is_forwarded):
    assert bool(forwarding_evidence(Request("GET", "/", (header,), "", None), 6880)) == is_forwarded


@pytest.mark.parametrize(
    ("sender", "chain", "client"),
    [
        ("127.0.0.1", "192.0.2.1, 192.0.2.2", "192.0.2.2"),
        ("::ffff:10.0.0.1", "2001:db8::1, 10.0.0.2", "2001:db8::1"),
        ("192.0.2.9", "192.0.2.1", "192.0.2.9"),
        ("127.0.0.1", "<b>é</b>", "127.0.0.1"),
    ],
)
def test_only_a_local_or_listed_proxy_names_the_client(sender, chain, client):
    request = Request("GET", "/", (("x-forwarded-for", chain),), "", None)
    assert client_address(request, sender, [ip_network("10.0.0.0/8")]) == client
