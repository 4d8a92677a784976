"""When a member of a replicated database confirms its standbys, and which servers it refuses to run."""

import pytest

from node.app_data.postgres.member import Member, _refusal
from node.app_data.postgres.protocol import Observation, Sender, Server, Settings, names_setting
from orca.model.postgres import WalPosition
from tests.support.postgres_site import Site

SYNCHRONOUS = Sender("wanted", is_streaming=True, is_counted=True, flushed=100)


@pytest.mark.parametrize("is_former_counted", [False, True])
def test_primary_confirms_its_standbys_only_once_no_former_one_counts(is_former_counted):
    """A commit that only the former standby has would be missing from the copies that a failover trusts."""
    group = Site(3).group
    settings = Settings(is_primary=True, names=(SYNCHRONOUS.name,))
    former = Sender("former", is_streaming=True, is_counted=is_former_counted, flushed=100)
    server = Server(in_recovery=False, names=names_setting(settings.names), senders=(SYNCHRONOUS, former))
    seen = Observation(version=group.version, server=server, position=WalPosition(timeline=1, lsn=100))
    member = Member(group.primary)
    member._may_skip_standbys = False

    member._confirm(group, seen, settings, None)

    assert (member._confirmed == group.version) != is_former_counted


def test_server_of_another_major_version_does_not_open_the_data():
    group = Site(3).group
    assert _refusal(group, Observation(major=group.major, data_major=group.major)) == ""
    assert str(group.major + 1) in _refusal(group, Observation(major=group.major + 1, data_major=group.major))
