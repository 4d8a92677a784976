"""A preview of the Django app on a copy of its data, deployed with the commands of the manual's recipe."""

import copy
import re
import shutil
from pathlib import Path

import orca
from tests.support.hosts.cluster import wait_for

PAGE = Path(orca.__file__).with_name("docs") / "previews.md"
NAME = "pr-7"
DOMAIN = f"{NAME}.preview.example.com"
CONNECT = """
import socket, sys
for target in sys.argv[1:]:
    host, port = target.split(":")
    greeting = bytes.fromhex("0000000804d2162f") if port == "5432" else b"GET / HTTP/1.0\\r\\n\\r\\n"
    try:
        with socket.create_connection((host, int(port)), 5) as connection:
            connection.sendall(greeting)
            if connection.recv(1):
                print(target)
    except OSError:
        pass
"""
"""Prints the targets that respond. The relay accepts a connection to any service's address, and then closes it."""
RENAME = """from django.db import migrations
class Migration(migrations.Migration):
    dependencies = [("files", "{previous}")]
    operations = [migrations.RunSQL("alter table auth_user rename column email to rehearsed")]
"""


def recipe(source):
    """Return the manual's commands for a push and for a closed pull request."""
    section = PAGE.read_text().partition("## A preview for each pull request")[2]
    return [f"PR=7\n{script}".replace("shop", source) for script in re.findall(r"```sh\n(.*?)```", section, re.DOTALL)]


def check_out_pull_request(docs):
    """Return a site in another checkout, with a migration that production must never see."""
    preview = copy.copy(docs)
    preview.name, preview.domain = NAME, DOMAIN
    shutil.copytree(docs.host.path(docs.name), docs.host.path(NAME))
    preview.edit("compose.yaml", f"domain: {docs.domain}", f"domain: ${{DOMAIN:-{docs.domain}}}")
    preview.edit(".env", "ALLOWED_HOSTS=", f"ALLOWED_HOSTS={DOMAIN},")
    migrations = docs.host.path(f"{NAME}/files/migrations")
    previous = max(path.stem for path in migrations.glob("0*.py"))
    (migrations / "9000_rehearsal.py").write_text(RENAME.format(previous=previous))
    return preview


def is_migrated(site):
    query = "select count(*) from information_schema.columns where column_name = 'rehearsed'"
    return site.execute("db", f'psql -U docs -Atc "{query}"').strip() == "1"


def reached(site, targets):
    replica = site.replicas("web")[0]
    return set(replica.host.docker("exec", replica.container["Id"], "python3", "-c", CONNECT, *targets).split())


def address_of(replica, field):
    return next(iter(replica.container["NetworkSettings"]["Networks"].values()))[field]


def resolved(site, name):
    return site.execute("web", f"python3 -c \"import socket; print(socket.gethostbyname('{name}'))\"").strip()


def check_isolation(docs, preview):
    """Production's own `web` shows that each target responds."""
    cluster, web = docs.cluster, preview.replicas("web")[0]
    (network,) = web.container["NetworkSettings"]["Networks"]
    gateway = web.host.docker("network", "inspect", "-f", "{{(index .IPAM.Config 0).Gateway}}", network).strip()
    database = resolved(docs, "db")
    targets = {f"{host.address}:80" for host in cluster.live} | {
        cluster.registry.url.removeprefix("http://"),
        "198.18.0.1:80",
    }
    targets.add(f"{database}:5432")
    targets.add(f"{address_of(docs.replicas('db')[0], 'IPAddress')}:5432")
    assert (found := reached(docs, targets)) == targets, found
    targets.add(f"{gateway}:80")
    assert (found := reached(preview, {*targets, "db:5432", "redis:6379"})) == {"db:5432", "redis:6379"}, found
    run = preview.host.orca("run", f"{NAME}/web", "--", "python3", "-c", CONNECT, "db:5432", *targets).good()
    assert run.out.split() == ["db:5432"], run

    # A setting that names production's database leads to the preview's own.
    full_name = f"db.default.{docs.name}.orca.internal"
    assert resolved(docs, full_name) == database
    assert resolved(preview, full_name) == resolved(preview, f"db.default.{NAME}.orca.internal") != database


def is_gone(cluster):
    host = cluster.live[0]
    status, volumes = host.get("/v1/status"), host.get("/v1/volumes")
    known = [
        one["project"]
        for one in (*status["services"], *status["project_copies"], *status["failover"], *volumes["volumes"])
    ]
    engines = [
        host.docker(kind, "ls", "--format", f"{{{{.{field}}}}}")
        for host in cluster.live
        for kind, field in (("volume", "Name"), ("container", "Names"))
    ]
    return NAME not in known and NAME not in "".join(engines)


def rehearse_in_preview(docs):
    """Migrate a copy of `docs` while its visitors write, let the copy expire, and find production unchanged."""
    cluster, (push, close) = docs.cluster, recipe(docs.name)
    docs.visitors.wait_for_writes()
    containers, acknowledged = cluster.container_starts(), set(docs.visitors.acknowledged)
    preview = check_out_pull_request(docs)
    deployed = preview.shell(push).good()
    assert f"{NAME}/pgdata gets the data that {docs.name} had at" in deployed.err, deployed
    assert acknowledged <= preview.stored()
    assert (is_migrated(preview), is_migrated(docs)) == (True, False)
    assert preview.write(cluster.live[0], "only-in-the-preview")[1]
    check_isolation(docs, preview)
    assert re.search(rf"{NAME}: preview of {docs.name};.*expires\s+in\s+[23]d", cluster.orca("status").out, re.DOTALL)

    assert "keeps the data" in preview.shell(push).good().err
    assert "only-in-the-preview" in preview.stored()
    refused = docs.shell(f"orca deploy --data-from {NAME}")
    assert (refused.code != 0, "is not a preview" in refused.err) == (True, True), refused

    preview.shell(f"DOMAIN={DOMAIN} orca deploy -p {NAME} --expires 1s --detach").good()
    wait_for(lambda: is_gone(cluster), "the preview has expired")
    preview.shell(close).good()
    assert "no such project" in preview.shell("orca down pr-never --volumes --yes").err
    preview.shell(push.replace("--expires", "--detach --expires")).good()
    wait_for(
        lambda: cluster.live[0].get("/v1/status")["project_copies"][0]["has_data"], "a second preview has its data"
    )
    preview.shell(close).good()
    wait_for(lambda: is_gone(cluster), "the preview is removed")

    assert cluster.container_starts() == containers
    assert not is_migrated(docs)
    assert "only-in-the-preview" not in docs.stored()
    docs.visitors.wait_for_writes()
    docs.check_stored()


def preview_without_files(docs):
    """Start a preview as the dashboard does, with the built image and the credentials that production runs."""
    host = docs.cluster.live[0]
    request = {"name": NAME, "copies_secrets": True}
    plan = host.post(f"/v1/projects/{docs.name}/previews/plan", request)
    assert "digest" in plan, plan
    started = host.post(f"/v1/projects/{docs.name}/previews", {**request, "plan": plan["digest"]})
    assert "changes" in started, started

    preview = copy.copy(docs)
    preview.name = NAME
    preview.domain = f"{NAME}.{docs.domain}"
    wait_for(lambda: preview.request("/documents").status == 200, "Django accepts the preview's domain")
    assert set(docs.visitors.acknowledged) <= preview.stored()

    # The statement goes through the app's own settings, which were resolved for production.
    statement = "alter table auth_user rename column email to rehearsed"
    script = f"from django.db import connection; connection.cursor().execute('{statement}')"
    preview.execute("web", f'python3 manage.py shell -c "{script}"; rm -r media/*')
    assert (is_migrated(preview), is_migrated(docs)) == (True, False)

    host.orca("down", NAME, "--volumes", "--yes").good()
    wait_for(lambda: is_gone(docs.cluster), "the preview is removed")
    docs.check_stored()
