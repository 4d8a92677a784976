"""Make the mistakes that `orca restore` is for, on the reference apps, and undo them."""

import json
import time
from datetime import UTC, datetime

from tests.support.apps.failover import wait_for_protection
from tests.support.hosts.cluster import wait_for

DESTRUCTIVE_MIGRATION = """from django.db import migrations
class Migration(migrations.Migration):
    dependencies = [("files", "{previous}")]
    operations = [migrations.RunSQL("alter table files_document drop column size, add column size integer")]
"""


def restore_status(site):
    return site.cluster.live[0].get(f"/v1/projects/{site.name}/restore").get("restore") or {}


def measured_documents(docs):
    return {name for name, size in docs.request("/documents").json().items() if size == len(name)}


def destroy_a_column_and_restore(docs):
    """Deploy a migration that empties a column, return to before it, and undo that. Visitors write all the time."""
    (good,) = docs.releases()
    with docs.visitors:
        docs.visitors.wait_for_writes()
        measured = wait_for(lambda: measured_documents(docs), "the worker has measured an upload")
        docs.prepare(good + 1)
        previous, added = sorted(docs.host.path("docs/files/migrations").glob("0*"))[-2:]
        added.write_text(DESTRUCTIVE_MIGRATION.format(previous=previous.stem))
        before_deploy = set(docs.visitors.acknowledged)
        docs.shell("orca deploy").good()
        docs.visitors.wait_for_writes()
        assert measured.isdisjoint(measured_documents(docs))
        before_restore = set(docs.visitors.acknowledged)
        last = docs.visitors.acknowledged[-1]

        plan = docs.shell("orca restore docs --before-deploy --yes").good().out

        assert plan.count("snapshot") == len(("media", "pgdata", "redis")), plan
        docs.visitors.wait_for_writes()
        assert docs.releases() == {good}
        assert measured <= measured_documents(docs)
        assert before_deploy <= docs.stored()
        assert last not in docs.stored()

        docs.shell("orca restore docs --undo --yes").good()

    assert docs.releases() == {good + 1}
    assert before_restore <= docs.stored()
    assert measured.isdisjoint(measured_documents(docs))
    docs.visitors.rewind(sorted(before_restore))


def erase_posts_and_uploads(blog):
    """Return a time before that, and what visitors had been promised ten seconds earlier."""
    blog.visitors.wait_for_writes()
    promised, at = set(blog.visitors.acknowledged), time.time() + 11
    wait_for(lambda: time.time() > at, "a later snapshot than those writes is in the history")
    # Visitors keep uploading, so a directory may never be empty enough to remove.
    blog.execute("wordpress", "find wp-content/uploads -ignore_readdir_race -type f -delete")
    blog.shell(blog.ERASE).good()
    blog.visitors.wait_for_writes()  # these confirm that a standby has the damage too
    assert promised.isdisjoint(blog.stored())
    return at, promised


def lose_posts_and_restore_through_a_power_cut(blog):
    """The owner loses power during the restore, so a standby finishes it from its own history."""
    cluster = blog.cluster
    owner = wait_for_protection(blog)
    operator = cluster.others(owner)[0].terminal
    with blog.visitors:
        at, promised = erase_posts_and_uploads(blog)
        damaged = set(blog.visitors.acknowledged[-1:])
        restore = ("restore", "blog", "--at", datetime.fromtimestamp(at, UTC).isoformat())
        plan = json.loads(operator.orca(*restore, "--dry-run", "--json").good().out)
        assert {source["kind"] for source in plan["sources"]} == {"snapshot"}
        assert max(source["at_ms"] for source in plan["sources"]) <= at * 1000 + 1

        operator.orca(*restore, "--yes", "--detach").good()
        wait_for(lambda: restore_status(blog)["phase"] != "keeping", "the present data is kept")
        owner.cut_power()

        wait_for(lambda: restore_status(blog).get("phase") in {"done", "failed"}, "the restore has ended")
        assert restore_status(blog)["failure"] == ""
        blog.visitors.wait_for_writes()
        assert promised <= blog.stored()
        assert damaged.isdisjoint(blog.stored())
        cluster.power_on(owner)

        operator.orca("restore", "blog", "--undo", "--yes").good()

    assert damaged <= blog.stored()
    assert promised.isdisjoint(blog.stored())
    blog.visitors.rewind(sorted(damaged))
