"""The stored variables of a project follow its deploys, rollbacks and restores. A value here is one byte."""

from consensus.state.commands import DeleteSecrets, EncryptedEntry, PutDataKey, PutSecrets, RemoveService
from consensus.state.commands.deploy_order import BeginDeploy
from consensus.state.commands.services_and_plans import RollbackProject, RollbackService
from consensus.state.queries.services.releases import next_release
from tests.support.consensus.desired_state import make_spec
from tests.support.node.latest_schema import Upgraded
from tests.support.node.restores import RestoreWorld
from tests.unit.node.services.restores.test_restores import web

SECRET = "shop/.variables"


def entry(value):
    return EncryptedEntry(secret=SECRET, key_version=1, ciphertext=bytes([value]) * 40)


def stored(world):
    world.state.check_invariants()
    return world.state.secrets[SECRET].ciphertext[0]


def carrying(world, value):
    """Return the fields of a deploy with these variables, as a node fills them in."""
    if SECRET in world.state.secrets and stored(world) == value:
        return {"secret_versions": {SECRET: world.state.secrets[SECRET].version}}
    return {"secrets": (entry(value),)}


class Shop(Upgraded):
    def __post_init__(self):
        super().__post_init__()
        self.order(PutDataKey, version=1, wrapped={"n-a": b"wrapped"})

    def ship(self, value, **images):
        deploy = {"auto_rollback": True}
        specs = [make_spec(name, image, project="shop", deploy=deploy) for name, image in images.items()]
        outcome = self.put(*specs, **carrying(self, value))
        assert not outcome.error, outcome.message
        self.settle()

    def undo(self):
        self.order(RollbackProject, project="shop", release=next_release(self.state, "shop") - 1)


def test_rollback_goes_back_to_what_was_stored_just_before_the_deploy():
    shop = Shop.running()
    shop.ship(1, web="web:1", db="db:1")
    shop.ship(2, web="web:1", db="db:2")
    shop.order(PutSecrets, entries=(entry(3),))
    shop.ship(4, web="web:2", db="db:2")
    shop.undo()
    assert stored(shop) == 3


def test_rollback_also_undoes_a_later_deploy_that_changed_no_service():
    shop = Shop.running()
    shop.ship(1, web="web:1")
    shop.ship(2, web="web:2")
    shop.ship(3, web="web:2")
    shop.undo()
    assert stored(shop) == 1


def test_second_rollback_brings_the_newer_ones_back():
    shop = Shop.running()
    shop.ship(1, web="web:1")
    shop.ship(2, web="web:2", added="added:1")
    shop.undo()
    assert stored(shop) == 1
    shop.undo()
    assert stored(shop) == 2


def test_automatic_rollback_keeps_the_next_push_from_repeating_the_failure():
    shop = Shop.running()
    shop.ship(1, web="web:1")
    shop.bad_images = {"web:bad"}
    shop.ship(2, web="web:bad")
    assert shop.record("shop/web").current.is_rollback
    assert stored(shop) == 1


def test_rollback_keeps_what_another_service_runs_with_or_was_set_by_hand():
    shop = Shop.running()
    shop.ship(1, web="web:1", db="db:1")
    shop.ship(2, web="web:2", db="db:2")
    shop.order(RollbackService, service="shop/web", to=1)
    assert stored(shop) == 2

    shop.order(PutSecrets, entries=(entry(3),))
    shop.ship(3, web="web:3", db="db:3")
    shop.undo()
    assert stored(shop) == 3


def test_deploy_that_began_before_a_change_by_hand_cannot_undo_it():
    shop = Shop.running()
    shop.ship(1, web="web:1")
    ticket = shop.apply(BeginDeploy(at_ms=shop.at_ms)).ticket
    shop.order(PutSecrets, entries=(entry(2),))
    outcome = shop.put(make_spec("web", "web:2", project="shop"), ticket=ticket, secrets=(entry(1),))
    assert (outcome.error, stored(shop)) == ("conflict", 2)


def test_deleted_variables_leave_no_pin():
    shop = Shop.running()
    shop.ship(1, web="web:1")
    shop.ship(2, web="web:2")
    shop.order(RemoveService, service="shop/web")
    shop.order(DeleteSecrets, secrets=(SECRET,))
    shop.state.check_invariants()
    assert not shop.state.secret_versions


async def test_restore_brings_back_the_password_that_the_data_has():
    world = RestoreWorld.running(web("1"))
    world.apply(PutDataKey(**world._stamp(), version=1, wrapped={"n-a": b"key"}))

    def ship(value):
        world.at_ms += 60_000
        assert not world.put(web(str(value)), **carrying(world, value)).error
        world.run()

    ship(2)
    world.at_ms += 60_000
    world.snapshots.append(world.at_ms)
    world.order(PutSecrets, entries=(entry(3),))
    ship(3)
    await world.complete(at_ms=world.snapshots[-1])
    assert stored(world) == 2
    await world.complete(is_undo=True)
    assert stored(world) == 3
