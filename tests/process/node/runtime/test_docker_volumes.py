"""Export and import of named volumes on a real engine."""

import gzip
import io
import tarfile
from collections.abc import AsyncIterator, Iterator

import pytest

from node.runtime import bind_source_inspection
from node.runtime.bind_source_inspection import PathInfo, PathKind
from node.runtime.docker import DockerRuntime
from node.runtime.docker.volume.legacy_anonymous import LABEL_ALIAS
from node.runtime.docker.volume.volumes import Volumes
from node.runtime.volume_identity import is_same_volume
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model.ids import ProjectName
from tests.process.node.runtime.docker_subject import DockerSubject, docker_subject
from tests.support.contracts.runtime import running
from tests.support.images import docker, ensure_image, why_no_docker

pytestmark = [
    pytest.mark.docker,
    pytest.mark.skipif(bool(why_no_docker()), reason=why_no_docker() or "an engine answers"),
]


@pytest.fixture
def subject() -> Iterator[DockerSubject]:
    with docker_subject() as made:
        yield made


def fill(subject: DockerSubject, volume: str, script: str) -> None:
    """Make the volume as the cluster would, and run `script` in it."""
    name = f"orca-{subject.project}-{volume}"
    docker("volume", "create", "--label", f"orca.cluster={subject.cluster}", name)
    docker("run", "--rm", "-v", f"{name}:/data", "-w", "/data", ensure_image(), "sh", "-c", script)


def look(subject: DockerSubject, volume: str, script: str) -> str:
    name = f"orca-{subject.project}-{volume}"
    return docker("run", "--rm", "-v", f"{name}:/data", "-w", "/data", ensure_image(), "sh", "-c", script)


async def read(runtime: DockerRuntime, project: ProjectName, volume: str) -> bytes:
    async with runtime.volume_data.read(project, volume) as pieces:
        return b"".join([piece async for piece in pieces])


async def packed(tar: bytes, end: int | None = None) -> AsyncIterator[bytes]:
    content = gzip.compress(tar)[:end]
    for start in range(0, len(content), 1000):
        yield content[start : start + 1000]


async def test_volume_restore_keeps_owners_modes_and_links_and_removes_other_files(subject: DockerSubject) -> None:
    listing = "stat -c '%n %a %u:%g %Y' . a a/file; readlink link; cat a/file; ls -A"
    fill(
        subject,
        "from",
        "mkdir a; echo kept > a/file; ln -s a/file link; touch -d @1000000000 a/file; chmod 640 a/file; "
        "chown 70:71 a/file .; chmod 750 .; touch -d @1000000001 a .",
    )
    fill(subject, "to", "echo older > other")
    runtime = subject.make()
    async with running(runtime):
        tar = await read(runtime, subject.project, "from")
        with tarfile.open(fileobj=io.BytesIO(tar)) as opened:
            assert {one.split("/")[0] for one in opened.getnames()} == {"volume"}
        data = runtime.volume_data
        with pytest.raises(ConflictError, match="has files"):
            await data.write(subject.project, "to", packed(tar), overwrite=False)
        with pytest.raises(InvalidRequestError, match="nothing was changed"):
            await data.write(subject.project, "to", packed(tar, -4), overwrite=True)
        assert look(subject, "to", "cat other") == "older\n"
        await data.write(subject.project, "to", packed(tar), overwrite=True)
        assert look(subject, "to", listing) == look(subject, "from", listing)
        with pytest.raises(NotFoundError):
            await read(runtime, subject.project, "away")
    assert not docker("ps", "-aq", "--filter", f"volume=orca-{subject.project}-to")


@pytest.mark.parametrize("label", ["orca.cluster", "com.docker.compose.project"])
@pytest.mark.parametrize("is_root", [True, False])
async def test_fingerprint_survives_use_but_not_recreation(subject: DockerSubject, monkeypatch, label, is_root) -> None:
    if not is_root:
        monkeypatch.setattr(bind_source_inspection, "_inspect", lambda _: PathInfo(kind=PathKind.HIDDEN, has_data=True))
    name, runtime = f"orca-{subject.project}-data", subject.make()
    create = ("volume", "create", "--label", f"{label}={subject.cluster}", name)
    docker(*create)
    try:
        async with running(runtime):
            look(subject, "data", "echo 100 > rows")
            recorded = await runtime.volume_data.fingerprint(subject.project, "data")
            look(subject, "data", "mv rows table; chown 70 .")
            assert is_same_volume(recorded, await runtime.volume_data.fingerprint(subject.project, "data"))
            docker("volume", "rm", name)
            assert not await runtime.volume_data.fingerprint(subject.project, "data")
            if is_root or label != "orca.cluster":
                docker(*create)
            look(subject, "data", "echo 0 > rows" if is_root else "true")
            assert not is_same_volume(recorded, await runtime.volume_data.fingerprint(subject.project, "data"))
    finally:
        docker("volume", "rm", "--force", name)


async def test_exact_name_of_an_alias_leads_to_the_volume_with_the_data(subject: DockerSubject) -> None:
    fill(subject, "actual", "true")
    alias, actual = f"orca-{subject.project}-alias", f"orca-{subject.project}-actual"
    docker(
        "volume", "create", "--label", f"orca.cluster={subject.cluster}", "--label", f"{LABEL_ALIAS}={actual}", alias
    )
    runtime = subject.make()
    async with running(runtime):
        volumes = Volumes(subject.cluster, runtime.volume_data._calls, lambda _project, _volume: alias)
        assert await volumes.find("renamed", "data") == await volumes.ensure_one("renamed", "data") == actual
