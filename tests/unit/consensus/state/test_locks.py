"""Deploy locks have one holder per project and block only deploys."""

from typing import Any

from consensus.state.commands.deploy_locks import AcquireLock, ReleaseLock
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from orca.model.ids import ProjectName
from orca.model.units import WallMs
from tests.support.consensus.desired_state import Cluster, make_spec

DEFAULT = ProjectName("default")
SHOP = ProjectName("shop")


class Locked(Cluster):
    """A cluster whose users lock and release."""

    def acquire(self, *projects: ProjectName, actor: str = "ann", **fields: Any) -> tuple[str, str]:
        """The id of the lock, and why it was refused."""
        stamp = {**self._stamp(), "actor": actor}
        outcome = self.apply(AcquireLock(projects=projects or (DEFAULT,), **stamp, **fields))
        assert outcome.error in {"", "conflict", "invalid_request"}
        return stamp["request_id"], outcome.message

    def release(self, lock: str = "", project: ProjectName = DEFAULT) -> str:
        return self.apply(ReleaseLock(project=project, lock=lock, **self._stamp())).error


def test_one_concurrent_locker_wins_and_the_other_gets_holder_time_and_hint() -> None:
    cluster = Locked()
    lock, refused = cluster.acquire(note="moving the database")
    assert not refused
    cluster.at_ms += 90_000
    _, refused = cluster.acquire(actor="bob")
    assert refused == (
        "deploys to project default have been locked by ann for 1m30s (moving the database); wait, or release the "
        "lock with `orca lock release default`"
    )
    assert cluster.put(make_spec(), actor="bob").message == refused
    assert cluster.put(make_spec(), lock="another").error == "conflict"
    assert not cluster.put(make_spec(), lock=lock).error


def test_deploy_without_the_lock_is_rejected_even_for_the_same_account() -> None:
    cluster = Locked()
    cluster.acquire()
    assert cluster.put(make_spec()).error == "conflict"
    assert cluster.acquire()[1]


def test_lock_of_one_project_does_not_hold_back_another() -> None:
    cluster = Locked()
    cluster.acquire(SHOP)
    assert not cluster.put(make_spec()).error
    assert cluster.put(make_spec(project="shop")).error == "conflict"
    assert cluster.put(make_spec(image="web:2"), prune=("shop",)).error == "conflict", "a prune removes there"


def test_several_projects_are_locked_all_or_none() -> None:
    cluster = Locked()
    cluster.acquire(SHOP)
    assert cluster.acquire(DEFAULT, SHOP)[1]
    assert list(cluster.state.locks) == [SHOP]
    assert cluster.release(project=SHOP) == ""
    lock, refused = cluster.acquire(DEFAULT, SHOP)
    assert not refused
    assert not cluster.put(make_spec(), make_spec(project="shop"), lock=lock).error


def test_emergency_operations_ignore_the_lock() -> None:
    cluster = Locked()
    cluster.put(make_spec())
    cluster.put(make_spec(image="web:2"))
    cluster.acquire(actor="bob")
    assert not cluster.roll_back("default/web", 1).error
    assert not cluster.scale("default/web", 2).error
    assert not cluster.stop("default/web").error


def test_lock_ends_on_release_or_expiry_and_never_ends_another_lock() -> None:
    cluster = Locked()
    first, _ = cluster.acquire(expires_at_ms=WallMs(cluster.at_ms + 1000))
    cluster.at_ms += 1000
    assert not cluster.put(make_spec()).error
    second, refused = cluster.acquire(actor="bob")
    assert not refused
    assert cluster.release(first) == "conflict", "it is bob's by now"
    assert cluster.release(second) == ""
    assert cluster.release() == "not_found"
    assert not cluster.put(make_spec(image="web:2")).error


def test_deploy_with_a_lost_lock_is_rejected() -> None:
    cluster = Locked()
    lock, _ = cluster.acquire()
    cluster.release()
    outcome = cluster.put(make_spec(), lock=lock)
    assert (outcome.error, "no longer held" in outcome.message) == ("conflict", True)


def test_invalid_lock_is_rejected() -> None:
    cluster = Locked()
    assert "expired" in cluster.acquire(expires_at_ms=WallMs(cluster.at_ms))[1]
    assert "project is empty" in cluster.acquire(ProjectName(""))[1]
    assert not cluster.state.locks
    nothing = cluster.apply(AcquireLock(projects=(), **cluster._stamp()))
    assert nothing.error == "invalid_request"


def test_locks_are_in_the_snapshot_and_in_the_audit() -> None:
    cluster = Locked()
    cluster.acquire(note="x")
    assert decode_snapshot(encode_snapshot(cluster.state)).locks == cluster.state.locks
    (action,) = cluster.state.audit.values()
    assert (action.action, action.subject, action.actor) == ("acquire_lock", "project default", "ann")
