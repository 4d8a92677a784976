"""The files that a build sees through Orca are those that it sees with `docker build`."""

import io
import os
import posixpath
import random
import subprocess
import tarfile

import pytest
import trio

from node.runtime.docker.image.buildkit import _prepare
from node.runtime.docker.image.context_tree import ContextTree
from orca.commands.build_context import context_entries
from orca.commands.build_requests import request_of
from orca.commands.build_upload import archive_chunks
from orca.model.images.build import BuildSpec
from tests.support.docker_compose import write_files

pytestmark = pytest.mark.docker
SEEDS_IN_CI = 4
SEEDS = [
    pytest.param(seed, marks=() if seed < SEEDS_IN_CI else pytest.mark.long)
    for seed in range(int(os.environ.get("ORCA_CONTEXT_SEEDS", "40")))
]
DOCKERFILE = "FROM scratch\nCOPY . /\n"
PROJECTS_IN_A_BUILD = 12
NAMES = ("a", "b", "ab", "a.log", ".log", ".env", "A", "é", "a b", "!a", "#a", "a+b", "[a]", "7", "^a", "$a")
WILDCARDS = (
    *("*", "**", "**", "?", "a*", "*b", "*.log", "**.log", "a**", "a**b", "**a*", "***", "?.*", "a?b", "^*", "$*"),
    *("[ab]", "[^a]", "[!a]", "[a-c]*", "a[^x]b", "[[:upper:]]", r"\[a\]", r"\!a", r"\#a", r"\d", r"a\ b", ".", ".."),
)


def generate_tree(rng, root, depth):
    """Fill `root`, and return the paths in it as tuples of names."""
    paths = []
    for name in rng.sample(NAMES, rng.randint(0, 4) + depth):
        path = root / name
        paths.append((name,))
        if depth and rng.random() < 0.5:
            path.mkdir(rng.choice((0o755, 0o700, 0o750)))
            paths += [(name, *below) for below in generate_tree(rng, path, depth - 1)]
        elif rng.random() < 0.1:
            path.symlink_to(rng.choice(("..", "/etc", "a", "missing")))
        else:
            path.write_text(name)
            path.chmod(rng.choice((0o644, 0o600, 0o755)))
    return paths


def generate_line(rng, project, paths):
    """Return a line that is derived from a path, so that lines often match and overlap."""
    path = rng.choice(paths)
    segments = [rng.choice(WILDCARDS) if rng.random() < 0.3 else name for name in path[: rng.randint(1, 4)]]
    pattern = "/".join(segments)
    if posixpath.normpath(f"/{project}{pattern}") == "/":
        return ""  # Docker rejects it after a `!`
    start = rng.choice(("", "", "", "!", "!", "! ", " !", "#", " #", "/!"))
    before = rng.choice(("", "", "", "/", "./", "//", "x/../"))
    after = rng.choice(("", "", "", "/", "/*", "/**", "/**/", " ", "\r"))
    return f"{start}{before}{project}{pattern}{after}"


def generate_context(rng, root):
    """One build takes most of a second, so a context has several independent projects besides its own lines."""
    paths = generate_tree(rng, root, 2)
    lines = [generate_line(rng, "", paths) for _ in range(rng.randint(0, 3))]
    for index in range(PROJECTS_IN_A_BUILD):
        project = root / f"project{index}"
        project.mkdir()
        few_paths = rng.choices(generate_tree(rng, project, 3), k=3)
        lines += [generate_line(rng, f"{project.name}/", few_paths) for _ in range(rng.randint(1, 6))]
    return "\n".join(lines)


def entries_of(archive):
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {
            entry.name: (entry.type, entry.mode, entry.linkname, entry.isfile() and tar.extractfile(entry).read())
            for entry in tar
        }


def docker_build(root, dockerfile="Dockerfile"):
    command = ["docker", "buildx", "build", "--quiet", "--output=type=tar", f"--file={root / dockerfile}", root]
    done = subprocess.run(command, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr
    return entries_of(done.stdout)


def build_of(root):
    return BuildSpec(service="shop/web", image="web", context=str(root))


async def sent_by_orca(root):
    build = build_of(root)
    return b"".join([chunk async for chunk in archive_chunks(context_entries(build, request_of(build)))])


@pytest.mark.parametrize("seed", SEEDS)
async def test_generated_context_is_the_one_that_docker_sends(tmp_path, seed):
    rules = generate_context(random.Random(seed), tmp_path)
    write_files(tmp_path, {"Dockerfile": DOCKERFILE, ".dockerignore": f"{rules}\n!Dockerfile\n!.dockerignore\n"})
    assert entries_of(await sent_by_orca(tmp_path)) == docker_build(tmp_path), rules


@pytest.mark.long
@pytest.mark.parametrize(
    ("files", "links"),
    [
        ({".dockerignore": "*\n!src/a\n"}, {}),
        ({".dockerignore": "src\n!src/a\nsrc\n"}, {}),
        ({".dockerignore": "src\n", "Dockerfile.dockerignore": ""}, {}),
        ({".gitignore": ".*\nDockerfile\nsrc/a\n"}, {".dockerignore": ".gitignore"}),
        ({".dockerignore": "src/a\n", "Real.dockerignore": "src/b\n"}, {"Dockerfile": "Real"}),
        ({"Dockerfile.dockerignore": "src/a\nReal\n"}, {"Dockerfile": "Real"}),
    ],
)
async def test_node_builds_with_the_ignore_file_that_docker_chooses(tmp_path, files, links):
    root = write_files(tmp_path / "project", {"Dockerfile": DOCKERFILE, "Real": DOCKERFILE, "src/a": "a", "src/b": "b"})
    write_files(root, files)
    for name, target in links.items():
        (root / name).unlink(missing_ok=True)
        (root / name).symlink_to(target)

    request = request_of(build_of(root))
    context = tmp_path / "context"
    await trio.to_thread.run_sync(ContextTree(tmp_path, 0).unpack, io.BytesIO(await sent_by_orca(root)))
    assert docker_build(context, _prepare(tmp_path, context, request)) == docker_build(root)
