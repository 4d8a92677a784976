"""A context that is updated from build to build equals one that is sent whole."""

import io
import os
import random
import shutil
import stat
import tempfile
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
import trio

from node.runtime.docker.image.context_tree import ContextTree
from node.workloads.images import kept_contexts
from node.workloads.images.kept_contexts import KeptContexts
from orca.commands import build_upload
from orca.commands.build_context import context_entries
from orca.commands.build_requests import request_of
from orca.commands.build_upload import archive_chunks, missing_entries
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.image_build_fingerprint import read_context
from orca.model.images.build import BuildSpec, ContextListing


@pytest.fixture
def scratch(tmp_path, monkeypatch):
    (tmp_path / "scratch").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "scratch"))
    return tmp_path / "scratch"


@pytest.fixture
def build(tmp_path, scratch, monkeypatch):
    monkeypatch.setattr(build_upload, "KEPT_FROM_ENTRIES", 0)
    monkeypatch.setattr(build_upload, "SETTLED_NS", 0)
    (tmp_path / "project").mkdir()
    (tmp_path / "project/Dockerfile").write_text("FROM busybox\nCOPY . /\n")
    return BuildSpec(service="shop/web", image="shop-web", context=str(tmp_path / "project"))


async def tar_of(entries):
    return io.BytesIO(b"".join([chunk async for chunk in archive_chunks(entries)]))


async def claim(contexts, build):
    return await missing_entries(SimpleNamespace(claim_context=contexts.claim), build, request_of(build))


async def send(contexts, build):
    """Return the names that were sent, the node's files, and its digests."""
    request, entries = await claim(contexts, build)
    async with contexts.claimed(request) as kept:
        digests = await trio.to_thread.run_sync(kept.complete, await tar_of(entries), request)
        return [entry.name for entry in entries], describe(kept.tree.main), digests


def describe(root):
    found = {}
    for directory, directories, files in root.walk():
        for path in (directory / name for name in (*directories, *files)):
            status = path.lstat()
            if stat.S_ISLNK(status.st_mode):
                found[path.relative_to(root)] = path.readlink()
            else:
                content = path.read_bytes() if path.is_file() else None
                found[path.relative_to(root)] = (status.st_mode, status.st_mtime_ns, content)
    return found


def change_something(root, rng):
    directories = [directory for directory, _, _ in root.walk()]
    path = rng.choice(sorted(directories)) / rng.choice(["a", "b", "a.b", "caf\udce9"])
    kind = rng.choice(["file", "file", "directory", "directory", "link", "nothing", "mode", "same size"])
    if kind == "mode" and path.exists(follow_symlinks=False) and not path.is_symlink():
        path.chmod(rng.choice([0o700, 0o755, 0o775]))
    elif kind == "same size" and path.is_file(follow_symlinks=False):
        status = path.stat()
        path.write_bytes(rng.randbytes(status.st_size))
        os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))
    elif path.is_dir(follow_symlinks=False):
        if rng.random() < 0.3:
            shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)

    if not os.path.lexists(path):
        if kind == "file":
            path.write_bytes(rng.randbytes(rng.randrange(2000)))
        elif kind == "directory":
            path.mkdir()
        elif kind == "link":
            path.symlink_to(rng.choice(["a", "..", "/etc"]))


@pytest.mark.parametrize("seed", range(4))
async def test_updated_context_equals_a_whole_one(build, tmp_path, seed):
    rng, contexts = random.Random(seed), KeptContexts()
    for step in range(12):
        for _ in range(12):
            change_something(Path(build.context), rng)
        _, files, digests = await send(contexts, build)

        (tmp_path / str(step)).mkdir()
        whole, request = ContextTree(tmp_path / str(step), 0), request_of(build)
        tar = await tar_of(context_entries(build, request))
        assert digests == read_context(tar, request, {})
        tar.seek(0)
        await trio.to_thread.run_sync(whole.unpack, tar)
        assert files == describe(whole.main)
        await trio.sleep(0.011)  # the kernel's clock for files ticks at least this often


async def test_only_the_dockerfile_and_changed_files_are_sent_again(build):
    root, contexts = Path(build.context), KeptContexts()
    (root / "old").write_text("1")
    assert (await send(contexts, build))[0] == ["Dockerfile", "old"]
    (root / "new").write_text("1")
    assert (await send(contexts, build))[0] == ["Dockerfile", "new"]


@pytest.mark.parametrize("deleted", ["context/src/old", "context/src", "."])
async def test_files_that_a_cleaner_has_deleted_on_the_node_are_sent_again(build, scratch, deleted):
    root, contexts = Path(build.context), KeptContexts()
    (root / "src").mkdir()
    (root / "src/old").write_text("1")
    _, files, _ = await send(contexts, build)

    await trio.sleep(0.011)  # the kernel's clock for files ticks at least this often
    (kept,) = scratch.iterdir()
    if (kept / deleted).is_dir():
        shutil.rmtree(kept / deleted)
    else:
        (kept / deleted).unlink()

    assert (await send(contexts, build))[:2] == (["Dockerfile", "src", "src/old"], files)


async def test_deletion_during_an_upload_fails_that_build_and_not_the_next(build, scratch):
    root, contexts = Path(build.context), KeptContexts()
    (root / "old").write_text("1")
    _, files, _ = await send(contexts, build)

    request, entries = await claim(contexts, build)
    await trio.sleep(0.011)  # the kernel's clock for files ticks at least this often
    next(scratch.glob("*/context/old")).unlink()
    with pytest.raises(ConflictError):
        async with contexts.claimed(request) as kept:
            await trio.to_thread.run_sync(kept.complete, await tar_of(entries), request)

    assert (await send(contexts, build))[1] == files


async def test_file_that_had_only_just_changed_is_sent_again(build, monkeypatch):
    monkeypatch.setattr(build_upload, "SETTLED_NS", 3600 * 10**9)
    contexts = KeptContexts()
    await trio.Path(build.context, "fresh").write_text("1")
    await send(contexts, build)
    monkeypatch.setattr(build_upload, "SETTLED_NS", 0)
    assert (await send(contexts, build))[0] == ["Dockerfile", "fresh"]


async def test_context_serves_one_build_of_one_project(build):
    contexts = KeptContexts()
    await trio.Path(build.context, "file").write_text("1")
    await send(contexts, build)
    assert (await send(contexts, msgspec.structs.replace(build, service="other/web")))[0] == ["Dockerfile", "file"]

    request, entries = await claim(contexts, build)
    assert len(entries) == 1
    assert (await send(contexts, build))[0] == ["Dockerfile", "file"]
    with pytest.raises(InvalidRequestError, match="not that of image"):
        async with contexts.claimed(msgspec.structs.replace(request, project="other")):
            pass
    with pytest.raises(ConflictError, match="no longer has the files"):
        async with contexts.claimed(request):
            pass


async def test_build_cannot_rely_on_a_dockerfile_that_it_does_not_send(build):
    contexts, request = KeptContexts(), request_of(build)
    listing = ContextListing(tag=build.image, project="shop", stamps=bytes(12))
    request = msgspec.structs.replace(request, claim=(await contexts.claim(listing)).claim)
    async with contexts.claimed(request) as kept:
        await trio.to_thread.run_sync(kept.complete, await tar_of(context_entries(build, request)), request)

    request = msgspec.structs.replace(request, claim=(await contexts.claim(listing)).claim)
    with pytest.raises(InvalidRequestError, match="must send its Dockerfile"):
        async with contexts.claimed(request) as kept:
            await trio.to_thread.run_sync(kept.complete, await tar_of([]), request)


async def test_node_that_keeps_no_contexts_gets_everything(build):
    async def claim_context(listing):
        raise NotFoundError("no such route")

    request, entries = await missing_entries(SimpleNamespace(claim_context=claim_context), build, request_of(build))
    assert (request.claim, [entry.name for entry in entries]) == ("", ["Dockerfile"])


async def test_contexts_are_deleted_beyond_the_limit_and_after_a_day(build, scratch, monkeypatch, autojump_clock):
    monkeypatch.setattr(kept_contexts, "BYTES_MAX", 10_000)
    contexts = KeptContexts()
    for image in ("shop-a", "shop-b", "shop-c"):
        await send(contexts, msgspec.structs.replace(build, image=image))
    assert len(list(scratch.iterdir())) == 2

    async with trio.open_nursery() as nursery:
        nursery.start_soon(contexts.run)
        await trio.sleep(kept_contexts.KEPT_S + 120)
        assert not contexts._waiting
        nursery.cancel_scope.cancel()
    assert not list(scratch.iterdir())
