"""When a permit confirms output in the daemon and in a gate, and each way in which it ends."""

from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from node.app_data.pool_members.member import Member
from node.app_data.replication.lease import LEASE_S
from node.app_data.replication.permits import grants, usage
from node.app_data.replication.permits.grants import Grants
from node.app_data.replication.permits.local_confirmations import LocalConfirmations
from node.app_data.replication.permits.usage import RENEW_AGAIN_S, RENEW_BEFORE_S
from node.app_data.replication.rounds import LeasedData
from node.app_data.replication.shipping import RENEW_AFTER_S
from node.cluster.replication.raft_event_dispatch import StateChanges
from node.core.tasks.wakeup import Wakeup
from tests.unit.consensus.failover.groups import EPOCH, group
from tests.unit.node.app_data.replication.test_lease import state_with
from tests.unit.node.app_data.replication.test_patience import HOLD

LEASED = LeasedData(live=Path("/pool/shop-g1/live"), live_id=b"live", transaction=7, until=LEASE_S)
CLOCK_OFFSET_S = 5000.0


class Node:
    """An owner with one gate. `has_changed` is the result of each exact check, and `during_check` runs within it."""

    def __init__(self):
        self.state = state_with("shop/web", "a")
        self.data = LEASED
        self.has_changed = False
        self.during_check = lambda: None
        self.checks = 0
        self.renewals = []
        self.grants = Grants(lambda: self.state, self, self._check)
        self.gate = LocalConfirmations(self._check, self.renew_lease)

    def leased(self, hold):
        return self.data if hold == HOLD else None

    def renew_lease(self, hold):
        self.renewals.append(hold)

    def ask_daemon(self):
        """Return whether the daemon confirms by a permit, and pass that on as it does."""
        is_confirmed = self.grants.confirms(HOLD)
        if issued := self.grants.issue(HOLD, "gate"):
            self.gate.add(*issued)
        return is_confirmed

    def _check(self, _permit):
        self.checks += 1
        self.during_check()
        return self.has_changed


@pytest.fixture
def node(mock_clock, monkeypatch):
    """Its gate has a permit. The host's clock has another origin than trio's."""
    host_clock = SimpleNamespace(monotonic=lambda: mock_clock.current_time() + CLOCK_OFFSET_S)
    monkeypatch.setattr(usage, "time", host_clock)
    monkeypatch.setattr(grants, "time", host_clock)
    monkeypatch.setattr(grants, "trio", mock_clock)

    running = Node()
    assert not running.gate.confirms(HOLD)
    assert running.ask_daemon()
    assert running.gate.confirms(HOLD)
    yield running

    running.grants.revoke_all()
    mock_clock.jump(10 * LEASE_S)
    running.gate.drop_expired()


def test_each_use_checks_the_data_and_a_change_is_final(node):
    assert node.gate.confirms(HOLD)
    assert node.checks == 3

    node.has_changed = True
    assert not node.gate.confirms(HOLD)
    assert not node.ask_daemon()
    node.has_changed = False
    assert not node.gate.confirms(HOLD)
    assert not node.ask_daemon()
    assert node.checks == 5


def test_late_check_confirms_nothing_but_keeps_the_permit(node):
    node.has_changed = None
    assert not node.gate.confirms(HOLD)
    assert not node.ask_daemon()
    node.has_changed = False
    assert node.gate.confirms(HOLD)


@pytest.mark.parametrize("change", [{"epoch": EPOCH - 1}, {"epoch": EPOCH + 1}, {"group": "g2"}])
def test_permit_serves_no_other_ownership(node, change):
    assert not node.gate.confirms(replace(HOLD, **change))


def test_permit_ends_with_the_lease(node, mock_clock):
    mock_clock.jump(LEASE_S - 0.01)
    assert node.gate.confirms(HOLD)
    mock_clock.jump(0.02)
    assert not node.gate.confirms(HOLD)
    assert not node.ask_daemon()


@pytest.mark.parametrize("event", ["expiry", "revocation"])
def test_end_during_the_check_counts(node, mock_clock, event):
    node.during_check = node.grants.revoke_all if event == "revocation" else lambda: mock_clock.jump(LEASE_S)
    assert not node.gate.confirms(HOLD)


@pytest.mark.parametrize("is_live", [True, False], ids=["live", "replay"])
def test_change_of_the_state_revokes_before_anything_hears_of_it(node, is_live):
    heard = []
    changes = StateChanges(None)
    changes.is_live = is_live
    changes.on_stored.subscribe(lambda: heard.append(node.gate.confirms(HOLD)))
    changes.before_announcing.subscribe(node.grants.revoke_all)

    changes.applied([])
    assert heard == [False] * is_live
    assert not node.gate.confirms(HOLD)

    assert node.ask_daemon()
    assert node.gate.confirms(HOLD)


@pytest.mark.parametrize(
    "state",
    [
        pytest.param(state_with("shop/web", "c"), id="replica on another node"),
        pytest.param(state_with("shop/web", "a", epoch=EPOCH + 1), id="later epoch"),
    ],
)
def test_no_permit_is_granted_again_under_a_state_with(node, state):
    node.state = state
    node.grants.revoke_all()
    assert not node.ask_daemon()
    assert not node.gate.confirms(HOLD)


@pytest.mark.parametrize(
    "data",
    [
        pytest.param(None, id="no lease"),
        pytest.param(LEASED._replace(until=LEASE_S / 2), id="shorter lease of another standby"),
        pytest.param(LEASED._replace(live_id=b"restored"), id="other live data"),
        pytest.param(LEASED._replace(transaction=8), id="later transaction"),
    ],
)
def test_permit_is_revoked_when_its_member_has(node, data):
    node.data = data
    node.grants.review("g2")
    assert node.gate.confirms(HOLD)
    node.grants.review(HOLD.group)
    assert not node.gate.confirms(HOLD)


def test_daemon_gives_no_permit_while_requests_write(node):
    node.data = LEASED._replace(transaction=8)
    node.has_changed = True
    assert not node.grants.confirms(HOLD)
    assert node.grants.issue(HOLD, "gate") is None


def test_holder_gets_each_permit_once(node):
    assert node.grants.confirms(HOLD)
    assert node.grants.issue(HOLD, "gate") is None
    _, token = node.grants.issue(HOLD, "another gate")
    token.close()


def test_permit_is_renewed_while_it_goes_on_confirming(node, mock_clock):
    assert LEASE_S - RENEW_BEFORE_S > RENEW_AFTER_S, "the round would not renew the lease yet"
    assert node.renewals == []
    mock_clock.jump(LEASE_S - RENEW_BEFORE_S + 0.01)
    assert node.gate.confirms(HOLD)
    assert node.gate.confirms(HOLD)
    assert node.renewals == [HOLD]

    node.data = LEASED._replace(until=mock_clock.current_time() + LEASE_S)
    node.grants.review(HOLD.group)
    mock_clock.jump(RENEW_AGAIN_S + 0.01)
    assert node.gate.confirms(HOLD)
    assert node.renewals == [HOLD, HOLD]

    assert node.ask_daemon()
    mock_clock.jump(LEASE_S / 2)
    assert node.gate.confirms(HOLD)


@pytest.mark.parametrize("event", ["it stops sending", "its lease is lost", "the pool fails"])
async def test_member_reports_that_it_has_no_lease_when(nursery, monkeypatch, event):
    for part in ("VolumeMounts", "Receiver", "HistoryKeeper"):
        monkeypatch.setattr(f"{Member.__module__}.{part}", lambda *_arguments: None)
    reported = []
    transfers = SimpleNamespace(state=state_with("shop/web", "a"))
    shared = SimpleNamespace(transfers=transfers, changed=Wakeup(), restores=None)
    store = SimpleNamespace(record=SimpleNamespace(group=group()))
    member = Member(shared, store, lambda: None, lambda: reported.append(member.leased(HOLD)))
    member.sender = SimpleNamespace(shipping=SimpleNamespace(group=group()), leased=lambda: LEASED)
    nursery.start_soon(member._watch_lease)
    await trio.testing.wait_all_tasks_blocked()

    if event == "it stops sending":
        await member._stop_tasks(may_serve=True)
    elif event == "its lease is lost":
        member.sender.leased = lambda: None
        member._progress.notify()
        await trio.testing.wait_all_tasks_blocked()
    else:
        nursery.cancel_scope.cancel()
        with trio.CancelScope(shield=True):
            await trio.testing.wait_all_tasks_blocked()
    assert reported == [LEASED, None]
