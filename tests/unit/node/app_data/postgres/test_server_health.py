"""A server that fails is told from one that is busy, and from one that Orca cannot see."""

import pytest

from node.app_data.postgres.protocol import Action, Contact, Files, Observation, Sender, Server
from node.app_data.postgres.server_health import ServerHealth
from orca.model.postgres import MemberFault, WalPosition

MB = 2**20


def seen(contact=Contact.RESPONDS, senders=(), lsn=100, **fields):
    if contact is Contact.RESPONDS:
        fields |= {"server": Server(in_recovery=False, senders=senders), "position": WalPosition(1, lsn)}
    return Observation(running=Action.START, contact=contact, **fields)


def faults(observations):
    """Return the fault after each observation. They are a second apart."""
    health, found = ServerHealth(), []
    for second, observation in enumerate(observations):
        health.update(observation, second)
        found.append(health.verdict.fault)
    return found


def test_commit_that_waits_while_other_programs_run_is_a_hang():
    found = faults([seen(), *(seen(Contact.PENDING, idle_rounds=second) for second in range(14)), seen()])
    assert found == [MemberFault.NONE] * 13 + [MemberFault.FAILED] * 2 + [MemberFault.NONE]


def test_hung_server_has_not_recovered_when_waiting_clients_use_up_its_connections():
    hang = [seen(Contact.PENDING, idle_rounds=second) for second in range(14)]
    assert faults([seen(), *hang, *[seen(Contact.REJECTS)] * 60])[-1] is MemberFault.FAILED


def test_commit_that_is_as_slow_as_other_programs_is_no_fault():
    slow = [seen(Contact.PENDING, idle_rounds=second // 8) for second in range(70)]
    assert set(faults([seen(), *slow] * 3)) == {MemberFault.NONE}


@pytest.mark.parametrize("contact", [Contact.REJECTS, Contact.PENDING])
def test_server_is_only_unseen_if_it_rejects_orca_or_nothing_else_runs_either(contact):
    found = faults([seen(), *[seen(contact)] * 600])
    assert found[-1] is MemberFault.UNSEEN
    assert MemberFault.FAILED not in found


@pytest.mark.parametrize(
    ("free_mb", "expected"),
    [
        ([0] * 4 + [900], MemberFault.NONE),
        ([40] * 9, MemberFault.NONE),
        ([20] * 6, MemberFault.DISK_FULL),
        ([0] + [64] * 5, MemberFault.DISK_FULL),
        ([0] * 9 + [128], MemberFault.NONE),
    ],
)
def test_disk_is_full_if_that_lasts_and_until_more_than_the_reserve_is_free(free_mb, expected):
    assert faults(seen(files=Files(version=1, free_bytes=free * MB)) for free in free_mb)[-1] is expected


def test_disk_with_free_space_that_accepts_no_file_has_failed():
    assert faults([seen(files=Files(version=1, free_bytes=900 * MB, is_writable=False))] * 6)[-1] is MemberFault.FAILED


def test_standby_that_stores_nothing_more_stops_counting_but_a_slow_one_does_not():
    health = ServerHealth()
    for second in range(12):
        senders = (Sender("hung", True, True, 100), Sender("slow", True, True, 100 + second))
        health.update(seen(senders=senders, lsn=1000 + 100 * second), second)
    assert [sender.name for sender in health.working_senders(11)] == ["slow"]
