"""Deploy lock operations."""

import pytest

from node.services.request_to_command import check_locks
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.locks import LockRequest
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import ProjectName
from orca.model.units import WallMs
from tests.support.consensus.desired_state import make_spec
from tests.support.node.scheduling import Admitted

ANN = Author(actor="ann", origin="local")
BOB = Author(actor="bob", origin="local")
DEFAULT = ProjectName("default")
REQUEST = LockRequest(projects=(DEFAULT,), note="careful", ttl_s=60)


async def test_lock_is_listed_while_it_is_held() -> None:
    world = Admitted()
    (lock,) = (await world.locks.acquire(REQUEST, by=ANN)).locks
    assert world.locks.list().locks == (lock,)
    assert (lock.holder, lock.note, lock.expires_at_ms) == ("ann", "careful", world.at_ms + 60_000)
    with pytest.raises(ConflictError, match="locked by ann"):
        await world.locks.acquire(REQUEST, by=BOB)
    assert (await world.locks.release(DEFAULT, "", None, by=BOB)).locks == (lock,)
    assert world.locks.list().locks == ()
    with pytest.raises(NotFoundError):
        await world.locks.release(DEFAULT, "", None, by=BOB)


async def test_expired_lock_is_not_listed() -> None:
    world = Admitted()
    await world.locks.acquire(REQUEST, by=ANN)
    world.at_ms += 60_000
    assert world.locks.list().locks == ()


async def test_deploy_is_rejected_before_its_secrets_are_set() -> None:
    world = Admitted()
    (lock,) = (await world.locks.acquire(REQUEST, by=ANN)).locks
    request = DeployRequest(specs=(make_spec(),))
    with pytest.raises(ConflictError, match=r"\(careful\)"):
        check_locks(world.state, request, WallMs(world.at_ms))
    check_locks(world.state, DeployRequest(specs=(make_spec(),), lock=lock.id), WallMs(world.at_ms))


@pytest.mark.parametrize("ttl_s", [0.0, -1.0, 31 * 86_400.0, float("nan")])
async def test_lock_expiry_is_validated(ttl_s: float) -> None:
    with pytest.raises(InvalidRequestError, match="invalid lock duration"):
        await Admitted().locks.acquire(LockRequest(projects=(DEFAULT,), ttl_s=ttl_s), by=ANN)
