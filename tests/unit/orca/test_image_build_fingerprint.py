"""What counts as a change of a build's source."""

import io
import tarfile

import pytest

from orca.errors import PayloadTooLargeError
from orca.image_build_fingerprint import base_images, read_source
from orca.model.images.build import BuildOptions
from orca.model.images.build_request import ImageBuild


def digest(files=(), *, mode=0o644, mtime=0, **options):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in {"Dockerfile": b"FROM base", "app": b"1", **dict(files)}.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode, entry.mtime = len(content), mode, mtime
            archive.addfile(entry, io.BytesIO(content))
    buffer.seek(0)
    return read_source(buffer, ImageBuild(tag="web", **options)).digest


def test_digest_is_the_one_that_the_last_release_has_stored():
    files = {"caf\udce9'": b"1", ".git/HEAD": b"x", "a/.gitignore": b""}
    assert digest(files) == "756c99e3a1f1fc104ca9d51a360f6d3011bb6588db1e16ea793181173c13ab30"


def test_another_checkout_is_the_same_source():
    assert digest() == digest({".git/HEAD": b"x"}, mode=0o664, mtime=9)
    assert digest() == digest({"submodule/.git": b"gitdir: x", ".orca-contexts/0/.git/HEAD": b"x"})


def test_content_names_permissions_and_options_count():
    uses_git = {"Dockerfile": b"FROM base\nRUN git describe"}
    digests = [
        *(digest(files) for files in ({}, {"app": b"2"}, {"new": b""}, uses_git, uses_git | {".git/HEAD": b"x"})),
        *(digest(mode=0o755), digest(mode=0o600), digest(args={"A": "1"}), digest(target="test")),
    ]
    assert len(set(digests)) == len(digests)


def test_source_with_a_remote_file_has_no_digest():
    assert digest({"Dockerfile": b"FROM base\nadd --chown=1 \\\n https://files.example/app /"}) == ""


@pytest.mark.parametrize(("start", "newline"), [("", "\n"), ("\ufeff", "\r\n")])
def test_base_images_are_found(start, newline):
    lines = (
        *('ARG GO="1"', "ARG OS=a", "from --platform=linux/amd64 \\", "# comment", " go:${GO} as Build"),
        *("FROM build", "FROM $OS:${TAG:-2}", "COPY --from=0 a b", "COPY --from=tool a b", "FROM scratch"),
    )
    assert base_images((start + newline.join(lines)).encode(), {"OS": "b"}) == ("go:1", "b:2", "tool")


def test_heredocs_are_not_instructions_and_mounts_name_base_images():
    dockerfile = (
        b"FROM a\nCOPY <<-'EOF' /x.py\n\tfrom os import path\n\tEOF\nRUN --mount=type=bind,from=b,target=/b true\n"
    )
    assert base_images(dockerfile, {}) == ("a", "b")


def test_digest_covers_options_but_not_the_values_of_secrets():
    def digest(**options):
        empty = io.BytesIO(bytes(1024))
        return read_source(empty, ImageBuild(tag="web", options=BuildOptions(**options))).digest

    assert digest(secrets={"key": b"one"}) == digest(secrets={"key": b"two"}) != digest() != digest(labels={"a": "b"})
    assert digest(no_cache=True) == ""


@pytest.mark.parametrize("instruction", ["ARG", "ENV"])
def test_variables_that_double_each_other_are_rejected(instruction):
    lines = (f"{instruction} A{n + 1}=$A{n}$A{n}\n" for n in range(24))
    with pytest.raises(PayloadTooLargeError, match="in the Dockerfile"):
        digest({"Dockerfile": f"ARG A0=0123456789\n{''.join(lines)}FROM base".encode()})
