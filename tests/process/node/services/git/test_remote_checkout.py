"""A webhook's checkout has what a real clone has, stays within its limits, and keeps its credentials to its host."""

import os
import shutil
import stat

import pytest

from node.services.git import remote_checkout
from node.services.git.git_runner import Git
from node.services.git.remote_access import RemoteAccess
from node.services.git.remote_checkout import RemoteCheckout
from orca.errors import ForbiddenError, InvalidRequestError, NotAvailableError, NotDeliveredError, PayloadTooLargeError
from orca.git import git_checkout
from tests.process.daemon.git_host import git_host
from tests.process.daemon.repository import Repository

LOGO = os.urandom(5000)


@pytest.fixture
def host(tmp_path):
    with git_host(tmp_path) as made:
        made.password = "s3cret"
        yield made


@pytest.fixture
def other(tmp_path):
    """Another host with the same repositories, and no password."""
    with git_host(tmp_path) as made:
        yield made


@pytest.fixture
def site(tmp_path):
    return Repository(tmp_path / "site")


@pytest.fixture
def theme(tmp_path):
    made = Repository(tmp_path / "theme")
    made.commit({"style.css": "body {}"})
    return made


async def check_out(host, *, denied=None, warnings=()):
    """Return the tree of `site`. The guard denies the host `denied`."""

    def guard(_address, port, _name):
        return "it is private" if denied is not None and port == denied.server_port else ""

    folder = host.root / "work"
    folder.mkdir()
    source = RemoteCheckout(Git(folder, 1), RemoteAccess(host.address("site"), host.password, guard))
    await source.check_out(await source.head("main"), folder)
    assert tuple(source.warnings) == warnings
    return folder / "tree"


def files_of(tree):
    files = (path for path in tree.rglob("*") if path.is_file() and ".git" not in path.parts)
    return {str(file.relative_to(tree)): (file.read_bytes(), file.stat().st_mode & stat.S_IXUSR) for file in files}


@pytest.mark.parametrize(("protocol", "object_format"), [(True, "sha1"), (False, "sha1"), (True, "sha256")])
async def test_checkout_equals_a_recursive_clone_with_git_lfs(tmp_path, host, protocol, object_format):
    host.has_protocol_2 = protocol
    site, theme, fonts = (
        Repository(tmp_path / name, object_format=object_format) for name in ("site", "theme", "fonts")
    )
    attributes = {".gitattributes": "*.bin filter=lfs -text\n"}
    fonts.commit({**attributes, "a.bin": host.store(b"font")})
    theme.add_submodule("deep/my fonts", "../fonts", fonts)
    site.add_submodule("www/thème", "../theme/", theme)
    site.add_submodule("fonts", host.address("fonts"), fonts)
    theme.commit({"later": "the pinned commit is no longer the head"})
    site.write({"run.bin": host.store(b"#!/bin/sh")})
    (site.path / "run.bin").chmod(0o755)
    site.commit({**attributes, "logo.bin": host.store(LOGO), "same.bin": host.store(LOGO), "empty.bin": ""})

    ours = files_of(await check_out(host))

    host.password = ""
    site.git("lfs", "install", "--skip-repo")
    site.git("clone", "--quiet", "--recurse-submodules", host.address("site"), str(tmp_path / "clone"))
    assert ours == files_of(tmp_path / "clone")
    assert (ours["logo.bin"][0], ours["www/thème/deep/my fonts/a.bin"][0]) == (LOGO, b"font")


def by_submodule(site, theme, host, other):
    site.add_submodule("theme", other.address("theme"), theme)


def by_lfsconfig(site, theme, host, other):
    site.commit({".lfsconfig": f"[lfs]\nurl = {other.address('info/lfs')}\n", "logo": other.store(LOGO)})


def by_href(site, theme, host, other):
    host.objects_at = other
    site.commit({"logo": host.store(LOGO)})


def by_batch_redirect(site, theme, host, other):
    host.redirects["/site.git/info/lfs"] = other.address("info/lfs")
    site.commit({"logo": host.store(LOGO)})


def by_download_redirect(site, theme, host, other):
    host.redirects["/lfs-objects"] = other.address("lfs-objects")
    site.commit({"logo": host.store(LOGO)})


@pytest.mark.parametrize("lead", [by_submodule, by_lfsconfig, by_href, by_batch_redirect, by_download_redirect])
async def test_other_host_passes_the_guard_and_gets_no_credentials(site, theme, host, other, lead):
    lead(site, theme, host, other)
    with pytest.raises(ForbiddenError, match=f"port {other.server_port}: it is private"):
        await check_out(host, denied=other)
    assert other.authorizations == []

    (host.root / "work").rename(host.root / "denied")
    contents = [content for content, _ in files_of(await check_out(host)).values()]
    assert LOGO in contents or b"body {}" in contents
    assert set(other.authorizations) == {None}


async def test_git_follows_a_redirect_with_credentials_only_within_the_host(site, theme, host, other):
    site.add_submodule("theme", "../renamed", theme)
    host.redirects["/renamed"] = host.address("theme")
    assert "theme/style.css" in files_of(await check_out(host))

    (host.root / "work").rename(host.root / "first")
    host.redirects["/renamed"] = other.address("theme")
    with pytest.raises(NotDeliveredError, match=r"submodule theme: .* must not get the credentials"):
        await check_out(host)
    assert other.authorizations == []


@pytest.mark.parametrize("url", ["{path}", "file://{path}", "ext::true", "-u./x", "theme", ""])
async def test_submodule_cannot_name_local_files(site, theme, host, url):
    site.add_submodule("theme", url.format(path=theme.path), theme)
    with pytest.raises(InvalidRequestError, match="submodule theme: invalid URL"):
        await check_out(host)


@pytest.mark.parametrize(
    ("url", "resolved"),
    [
        ("git@git.example:acme/theme.git", "https://git.example:3000/acme/theme.git"),
        ("ssh://git@git.example:2222/acme/theme", "https://git.example:3000/acme/theme"),
        ("git@other.example:theme", "https://other.example/theme"),
        ("https://ann:word@other.example/theme", "https://other.example/theme"),
        ("./theme", "https://git.example:3000/acme/site.git/theme"),
        ("../../../../etc", "https://git.example:3000/etc"),
    ],
)
def test_url_of_a_submodule_becomes_http(url, resolved):
    parent = "https://git.example:3000/acme/site.git"
    assert RemoteAccess(parent, "", None).resolve(url, parent) == resolved


async def test_submodule_that_git_would_skip_is_a_warning(site, theme, host):
    site.add_submodule("theme", "../gone", theme, update="none")
    tree = await check_out(host, warnings=("submodule theme has `update = none`, so its directory is empty",))
    assert list((tree / "theme").iterdir()) == []


@pytest.mark.parametrize(
    ("served", "reason"), [(None, "logo: no such object"), (bytes(5000), "does not match"), (bytes(5001), "more than")]
)
async def test_missing_or_wrong_lfs_file_fails(site, host, served, reason):
    site.commit({"logo": host.store(LOGO).replace("\n", "\r\n")})
    (stored,) = (host.root / "lfs-objects").iterdir()
    if served is None:
        stored.unlink()
    else:
        stored.write_bytes(served)
    with pytest.raises(NotDeliveredError, match=f"Git LFS files from .*{reason}"):
        await check_out(host)


async def test_submodule_commit_that_was_never_pushed_fails(tmp_path, site, theme, host):
    Repository(tmp_path / "fork").commit({"other": "1"})
    site.add_submodule("theme", "../fork", theme)
    with pytest.raises(NotDeliveredError, match=r"submodule theme: .* does not have commit"):
        await check_out(host)


@pytest.mark.parametrize(
    ("module", "limit", "value"),
    [(git_checkout, "BYTES_MAX", 9000), (git_checkout, "FILES_MAX", 4), (remote_checkout, "BYTES_MAX", 5000)],
)
async def test_limits_count_submodules_and_lfs_files(site, theme, host, monkeypatch, module, limit, value):
    theme.commit({"large": LOGO})
    site.add_submodule("theme", "../theme", theme)
    site.commit({"logo": host.store(LOGO)})
    monkeypatch.setattr(module, limit, value)
    with pytest.raises(PayloadTooLargeError, match="submodule theme"):
        await check_out(host)
    assert not (host.root / "work/tree/theme/large").exists()


async def test_forged_tree_cannot_write_through_a_link(tmp_path, site, host):
    outside = tmp_path / "outside"
    outside.write_text(host.store(LOGO))
    site.write({"target": str(outside)})
    link, file = site.git("hash-object", "-w", "target", str(outside)).split()
    site.write({"forged": b"100644 a\0" + bytes.fromhex(file) + b"120000 a\0" + bytes.fromhex(link)})
    tree = site.git("hash-object", "-w", "-t", "tree", "--literally", "forged")
    site.git("update-ref", "refs/heads/main", site.git("commit-tree", "-m", "forged", tree))
    with pytest.raises(InvalidRequestError, match="cannot check out"):
        await check_out(host)
    assert outside.read_text() == host.store(LOGO)


async def test_git_that_would_not_send_the_credentials_is_named(site, host, tmp_path, monkeypatch):
    site.commit({"index.html": "home"})
    old = tmp_path / "bin/git"
    old.parent.mkdir()
    old.write_text(
        f'#!/bin/sh\ncase "$*" in *--version) echo git version 2.30.2 ;; *) exec {shutil.which("git")} "$@" ;; esac\n'
    )
    old.chmod(0o755)
    monkeypatch.setenv("PATH", str(old.parent), prepend=":")
    with pytest.raises(NotAvailableError, match=r"git 2\.30 on this node is too old"):
        await check_out(host)


@pytest.mark.parametrize(
    "refusals",
    [
        {},
        {"/lfs-objects/": (403, {})},
        {
            "/batch": (429, {"retry-after": "0"}),
            "/lfs-objects/": (503, {"retry-after": "Thu, 01 Jan 2026 00:00:00 GMT"}),
        },
    ],
    ids=["moved", "expired link", "busy"],
)
async def test_lfs_file_arrives_from_a_host_that_git_lfs_copes_with(site, host, refusals):
    site.commit({"logo": host.store(LOGO)})
    host.redirect_status, host.redirects["/site.git/info/lfs"] = 301, host.address("moved/info/lfs")
    host.refusals = dict(refusals)

    tree = await check_out(host)

    assert (tree / "logo").read_bytes() == LOGO
    assert not host.refusals
