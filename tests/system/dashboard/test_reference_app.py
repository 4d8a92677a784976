"""A team runs WordPress with MariaDB on one server, from the dashboard. Each step leaves the blog to the next."""

import io
import re
import tarfile
from urllib.parse import urlencode

import pytest

from orca.messages.times import format_time
from tests.support.apps.failover import set_failover
from tests.support.apps.images import push_app_image
from tests.support.apps.sites import PASSWORD_MARK, Blog
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.system.dashboard.team_browser import URL, in_another_tab, sign_in_as, team_browser

pytestmark = [pytest.mark.steps, pytest.mark.medium, pytest.mark.browser]

HOSTILE_NAME = '<img src=x> "a" & b%2F.html'
SIDECARS = """
services:
  cache: {image: "python:3.11-slim", command: sleep infinity, init: true}
  linked: {image: "python:3.11-slim", command: sleep infinity, init: true, links: [cache]}
  inside: {image: "python:3.11-slim", command: sleep infinity, init: true, network_mode: "service:cache"}
"""
IDLE = '[[service]]\nname = "idle"\nimage = "python:3.11-slim"\nreplicas = 0\nenv = {{ BY = "{by}" }}\n'
COVERED_BACKUPS = """return [...document.querySelectorAll(".time-axis .backup")].map((mark) => {
  mark.scrollIntoView({ block: "center" });
  const { x, y, width, height } = mark.getBoundingClientRect();
  return document.elementFromPoint(x + width / 2, y + height / 2) !== mark;
})"""


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()], has_registry=True) as running:
        push_app_image(running.registry, "mariadb:10")
        yield running


@pytest.fixture(scope="module")
def blog(cluster):
    site = Blog(cluster)
    set_failover(site, "x-orca: { history: true }")
    site.install()
    return site


@pytest.fixture(scope="module")
def page(cluster, blog):
    with team_browser(cluster) as opened:
        sign_in_as(cluster, opened, "ann", "admin")
        yield opened


def post(blog, name):
    response, is_stored = blog.write(blog.cluster.live[0], name)
    assert is_stored, response


def expect_posts(blog, *names):
    blog.replicas("db")
    blog.replicas("wordpress")
    wait_for(lambda: blog.request("/wp-login.php").status == 200, "the blog reaches its database")
    assert blog.stored() == set(names)


def latest_restore(cluster):
    return cluster.live[0].get("/v1/projects/blog/restore")["restore"]


def paste(page, text, project=""):
    page.go("/deploy")
    page.fill("textarea", text)
    page.fill("[aria-label=Project]", project)
    page.click("Preview plan")


def begin_edit(page, service):
    page.go(f"/services/{service}/spec")
    page.see("h1", service)
    page.click("Edit")


def test_service_that_depends_on_another_is_edited_and_rolled_back(cluster, blog, page):
    begin_edit(page, "blog/wordpress")
    page.replace("textarea", "WORDPRESS_DB_HOST", 'NOTE = "edited"\nWORDPRESS_DB_HOST')
    page.click("Preview plan")
    page.see(".plan", "blog/wordpress", "Change")
    assert page.texts(".change .key") == ["env.NOTE"]
    page.click("Deploy")
    page.confirm("Deploy")
    page.see(".card", "Rollout", "Completed", "Revision 2")
    assert blog.replicas("wordpress")[0].env["NOTE"] == "edited"

    page.click("Roll back")
    page.see(".action-plan", "blog/wordpress returns to revision 1", "env.NOTE", "replaces revision 2")
    assert "returns to revision 1" in cluster.orca("rollback", "blog/wordpress", "--dry-run").out
    cluster.orca("restart", "blog/wordpress")
    page.click("Roll back", within="dialog")
    page.see("dialog [role=alert]", "no longer do what its plan showed")
    page.click("Show plan", within="dialog")
    page.see(".action-plan", "returns to revision 1", "replaces revision 3")
    page.confirm("Roll back")
    page.see(".card", "Rollout", "Completed", "Revision 4")
    assert "NOTE" not in blog.replicas("wordpress")[0].env


def test_services_with_links_or_a_shared_network_are_edited_but_not_over_a_scale(cluster, page):
    paste(page, SIDECARS, "tools")
    page.see(".plan", "tools/inside", "Create")
    page.click("Deploy")
    page.confirm("Deploy")
    for service in ("tools/inside", "tools/linked"):
        begin_edit(page, service)
        page.click("Preview plan")
        page.see(".plan", service, "Unchanged")

    page.replace("textarea", "infinity", "9999")
    cluster.orca("scale", "tools/linked=0")
    page.click("Preview plan")
    page.see("[role=alert]", "has changed from revision 1 to 2")
    assert cluster.service("tools/linked")["replicas"] == 0
    page.click("Discard")


def test_create_does_not_overwrite_the_service_of_a_colleague(cluster, page):
    paste(page, IDLE.format(by="ann"), "tools")
    page.see(".plan", "tools/idle", "Create")
    page.see(".notice", "not part of this deploy", "--prune")
    page.click("Deploy")
    cluster.operator.path("/tmp/idle.toml").write_text(IDLE.format(by="bob"))
    cluster.orca("deploy", "/tmp/idle.toml", "--project", "tools")
    page.click("Deploy", within="dialog")
    page.see("dialog [role=alert]", "nothing was changed")
    page.confirm("Cancel")
    page.see(".plan", "Change", "bob", "ann")
    assert cluster.service("tools/idle")["revision"] == 1

    page.driver.find_element("name", "prune").click()
    page.click("Preview plan")
    page.see(".plan", "tools/cache", "Remove")
    page.click("Deploy")
    page.confirm("Deploy")
    assert cluster.service("tools/cache") == {}

    page.go("/projects/tools")
    page.click("Remove")
    page.see(".action-plan", "tools/idle is removed", "keeps volumes")
    page.confirm("Remove")
    page.see("h1", "Projects")
    assert cluster.service("tools/idle") == {}


def test_pasted_file_goes_to_the_chosen_project_and_never_gets_an_empty_password(blog, page):
    compose = "name: blog\n" + blog.host.path("blog/compose.yaml").read_text()
    compose = re.sub(r" *- \./uploads.*\n", "", compose).replace("restart: always", "cpu_count: 1", 1)

    paste(page, compose, "staging")
    page.see("[role=alert]", "Line", "'DB_PASSWORD' is not set")

    filled = compose.replace("${DOMAIN}", "staging.test").replace("${WORDPRESS_VERSION}", "6.1").replace("$", "x")
    paste(page, filled, "staging")
    page.see(".plan", "staging/db", "Create")
    page.see(".notice.warn", "cpu_count")
    assert not [text for text in page.texts(".plan strong") if "blog" in text]

    # The project has stored the `.env` of its last deploy.
    paste(page, compose)
    page.see(".plan", "blog/db", "Unchanged")
    assert PASSWORD_MARK not in page.driver.page_source

    paste(page, 'project = "blog"\n' + IDLE.format(by="ann"), "staging")
    page.see("[role=alert]", "in project blog, but project staging was chosen")


def test_file_of_a_snapshot_is_downloaded_and_no_link_is_followed(cluster, blog, page, tmp_path):
    page.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(tmp_path)})
    # In the volume, this directory has the path at which the service of the same name mounts it.
    inner = "/var/www/html/var/www/html"
    files = f"printf 'old\\0\\377' > logo.bin; echo hi > '{HOSTILE_NAME}'; ln -s /etc/passwd link"
    blog.execute("wordpress", f"mkdir -p {inner}; cd {inner}; {files}")
    post(blog, "first")
    blog.prepare(2)
    blog.shell("orca deploy").good()
    blog.execute("wordpress", f"echo new > {inner}/logo.bin")

    page.go("/projects/blog")
    release = cluster.live[0].get("/v1/projects/blog")["deploys"][0]["number"]
    page.click("Files", within=f"main//tr[contains(., 'efore deploy {release}')]")
    page.fill("dialog select", "wordpress")
    for name in ("var", "www", "html"):
        page.type("dialog input[type=search]", name)
        page.click(f"{name}/", within="dialog")
    page.see("dialog tr", HOSTILE_NAME)
    assert "Download" not in page.see("dialog tr", "link → /etc/passwd")

    page.click("Download", within="dialog//tr[contains(., 'logo.bin')]")
    wait_for((tmp_path / "logo.bin").exists, "the file is saved")
    assert (tmp_path / "logo.bin").read_bytes() == b"old\0\xff"
    page.click("Download all", within="dialog")
    wait_for((tmp_path / "html.tar").exists, "the directory is saved")
    with tarfile.open(fileobj=io.BytesIO((tmp_path / "html.tar").read_bytes())) as archive:
        assert archive.extractfile(f"html/{HOSTILE_NAME}").read() == b"hi\n"
    assert page.driver.find_elements("css selector", "dialog img") == []
    page.confirm("Close")

    query = {"name": "wordpress", "is_volume": "true", "path": "/var/www/html/link"}
    files_path = "/v1/projects/blog/earlier-files"
    version = cluster.live[0].get(f"{files_path}/snapshots?{urlencode(query)}")["versions"][0]["id"]
    refusal = cluster.live[0].ask(f"{files_path}?{urlencode(query | {'version': version, 'raw': 'true'})}")
    assert "not a regular file" in refusal["error"]["message"]


def restore_to_before_last_deploy(page):
    page.click("Restore to before")
    page.see(".action-plan", "blog/db")
    page.confirm("Restore")


def test_banner_names_the_time_restored_to_and_tells_an_undo_from_a_restore(cluster, blog, page):
    post(blog, "second")
    restore_to_before_last_deploy(page)
    page.see(".notice", "Restore to", "token:ann", "the data is restored")
    shown = page.driver.find_element("css selector", ".notice time").get_attribute("datetime")
    assert shown == format_time(latest_restore(cluster)["sources"][0]["at_ms"])
    expect_posts(blog, "first")

    page.click("Undo restore")
    page.confirm("Undo restore")
    page.see(".notice", "Undo back to", "the replaced data is back", "Redo")
    expect_posts(blog, "first", "second")


def test_restore_that_was_ended_offers_no_undo_of_an_earlier_one(cluster, blog, page):
    post(blog, "third")
    (host,) = cluster.hosts
    page.click("Restore to before")
    page.see(".action-plan")
    page.driver.find_element("name", "keeps_release").click()
    page.click("Show plan", within="dialog")
    page.see(".action-plan", "keep their present revisions")
    host.freeze_engine()  # the services cannot stop, so the restore waits
    try:
        page.confirm("Restore")
        page.click("End restore")
        page.confirm("End restore")
    finally:
        host.thaw_engine()

    page.see(".notice", "cancelled by token:ann")
    assert page.texts(".notice button") == []
    expect_posts(blog, "first", "second", "third")
    assert "so this undoes the restore of" in cluster.orca("restore", "blog", "--undo", "--dry-run").err


@pytest.mark.parametrize("is_taken_down", [False, pytest.param(True, marks=pytest.mark.long)])
def test_removed_preview_is_gone_with_its_data_and_frees_its_name(cluster, blog, page, is_taken_down):
    (host,) = cluster.hosts
    page.go("/projects/blog")
    page.click("Start a preview")
    page.type("dialog [name=name]", "trial\n")
    page.confirm("Start preview")
    page.see("h1", "trial")
    wait_for(lambda: host.get("/v1/projects/trial")["project"]["preview"]["has_data"], "the preview has its data")
    if is_taken_down:
        cluster.orca("down", "trial", "--yes")

    page.click("Remove")
    page.see(".action-plan", "volume trial/db is deleted", "leaves blog as it is")
    page.confirm("Remove")
    page.see("h1", "Projects")
    page.wait(lambda: page.texts("main a.name") == ["blog"], "only the blog is listed")
    wait_for(lambda: not host.get("/v1/volumes?project=trial&sizes=true")["volumes"], "the volumes are deleted")
    page.go("/projects/trial")
    page.see(".empty", "Project trial not found")
    expect_posts(blog, "first", "second", "third")


@pytest.mark.long
def test_backup_shows_its_progress_and_an_id_that_restores(cluster, page):
    (host,) = cluster.hosts
    host.path("/backups").mkdir()
    cluster.create_recovery_key()
    cluster.orca("backup", "repository", "/backups", "--every", "0", "--verify-every", "0")
    page.go("/backups")
    page.click("Back up now")
    page.click("Back up", within="dialog")
    page.see("dialog .work", "A backup began", "of 4")
    page.see_none("dialog")
    backup = page.see("tr", "Complete").split()[0]
    assert "blog/db" in cluster.orca("restore", "blog", "--at", backup, "--dry-run").out

    page.go("/projects/blog")
    assert page.wait(lambda: page.driver.execute_script(COVERED_BACKUPS), "the timeline has the backup") == [False]
    page.click("Files", within=f"main//tr[contains(., '{backup}')]")
    page.see("dialog tr", "ibdata1")
    page.confirm("Close")

    host.path("/backups").rename(host.path("/unmounted"))
    page.go("/backups")
    page.click("Back up now")
    page.click("Back up", within="dialog")
    page.see("dialog [role=alert]", "Backup failed")
    page.confirm("Cancel")
    page.go("/audit?action=create_backup")
    page.see("tbody tr", "ok", f"backup {backup}")
    page.see("tbody tr", "not_available", "backup failed")


def test_node_shows_what_uses_its_disk_and_its_drain_promises_no_move(page):
    page.go("/nodes/n1")
    page.see(".card", "Disk use", "in use on the disk of", "blog/db", "Images")
    page.click("Drain")
    plan = page.see(".action-plan", "blog/db.1", "stays for now", "0 of its 2 replicas can leave now")
    assert "moves to" not in plan

    page.driver.back()
    page.see_none("dialog")


def test_dialogs_reject_a_project_that_cannot_exist_in_plain_words(page):
    page.go("/secrets")
    page.click("Add secret")
    for name, value in (("name", "key"), ("project", "My_Blog"), ("value", "x")):
        page.type(f"dialog [name={name}]", value)
    page.click("Add", within="dialog")
    page.see("dialog [role=alert]", "Invalid project 'My_Blog'", "lowercase")

    page.go("/access")
    page.click("Create API token")
    for name, projects, problem in (
        ("ci", "My Blog", "Invalid project 'My Blog'"),
        ("ci", "blog,", "Invalid project ''"),
        (" ", "blog", "name: expected text"),
    ):
        page.fill("dialog [name=name]", name)
        page.fill("dialog [name=projects]", projects)
        page.click("Create", within="dialog")
        assert "Request" not in page.see("dialog [role=alert]", problem)

    page.go("/projects/blgo")
    page.see(".empty", "Project blgo not found")


def test_audit_log_is_filtered_by_the_names_that_it_shows(cluster, page):
    cluster.orca("token", "create", "--api", "deploy-bot")
    cluster.orca("token", "revoke", "deploy-bot")
    cluster.orca("cordon", "n1")
    cluster.orca("uncordon", "n1")
    for query, expected in (
        ("subject=deploy-bot", ("revoke_api_token", "token deploy-bot")),
        ("subject=n1&actor=root", ("cordon_node", "n1", "root")),
        ("action=copy_from&subject=html/link", ("invalid_request", "not a regular file", "html/link")),
        ("action=invalid_request&subject=ci", ("create_api_token", "token ci")),
    ):
        page.go(f"/audit?{query}")
        page.see("tbody tr", *expected)
        assert all(expected[-1] in row for row in page.texts("tbody tr"))


def test_viewer_gets_neither_files_nor_stored_variables(cluster, blog, page):
    sign_in_as(cluster, page, "vic", "viewer")
    page.go("/projects/blog")
    page.see("button:disabled", "Files")
    paste(page, "name: blog\nservices: {db: {image: 'mariadb:10', hostname: '${DB_PASSWORD}'}}")
    page.see("[role=alert]", "'DB_PASSWORD' is not set")
    assert PASSWORD_MARK not in page.driver.page_source


def test_manual_finds_flags_and_keys_and_leads_home(page):
    with in_another_tab(page):
        for words, title in (("--undo", "orca restore"), ("x-orca: history", "History"), ("*^~+:", "No results")):
            page.driver.get(f"{URL}/manual/search.html?{urlencode({'q': words})}")
            page.see("#mkdocs-search-results", title)
        page.driver.find_element("css selector", ".wy-side-nav-search a").click()
        page.see("h1", "Orca")
        assert page.driver.current_url == f"{URL}/manual/index.html"
