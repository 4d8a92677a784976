from types import SimpleNamespace

import pytest

from consensus.state.cluster import ClusterState
from node.alerts.notifications.channel_management import ChannelService
from orca.config import decode_config
from orca.errors import InvalidConfigError


def configured_name(value):
    return decode_config(f'[cluster]\nname = "{value}"\n'.encode(), filename="cluster.toml").cluster.name


def test_notifications_use_the_configured_name():
    channels = ChannelService("n-a", "c-1", SimpleNamespace(state=ClusterState()), None, None, configured_name("Café"))
    assert channels.cluster_name() == "Café"


@pytest.mark.parametrize("value", [r"shop\r\nBcc: all", "x" * 65])
def test_name_that_cannot_be_in_a_title_is_rejected(value):
    with pytest.raises(InvalidConfigError, match=r"cluster\.name must be one line"):
        configured_name(value)
