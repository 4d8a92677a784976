"""Decoding of users' files and input."""

import io

import pytest

from orca.client import find_credentials
from orca.config import decode_config
from orca.errors import InvalidConfigError, InvalidRequestError
from orca.text import decode_text, read_standard_input, read_text_file

MIXED = "\ufeffé\r\nb\rc\n".encode()


def test_byte_order_mark_is_dropped_and_every_line_ends_with_a_line_feed(tmp_path):
    (tmp_path / "key").write_bytes(MIXED)
    assert read_text_file(str(tmp_path / "key")) == "é\nb\nc\n"


def test_input_is_utf_8_in_any_locale_and_can_keep_its_line_ends(monkeypatch):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(MIXED), "latin-1"))
    assert read_standard_input(keeps_line_ends=True) == "é\r\nb\rc\n"


@pytest.mark.parametrize(
    ("content", "line"), [("a".encode("utf-16"), 1), (b"\xef\xbb\xbfa\n\xe9", 2), (b"a\r\nb\rcaf\xe9\n", 3)]
)
def test_invalid_bytes_are_rejected_with_their_file_and_line(content, line):
    with pytest.raises(InvalidRequestError) as caught:
        decode_text(content, "rules.toml")
    assert [(problem.file, problem.line) for problem in caught.value.problems] == [("rules.toml", line)]


def test_missing_file_is_named(tmp_path):
    with pytest.raises(InvalidRequestError, match="absent"):
        read_text_file(str(tmp_path / "absent"))


def test_token_is_the_first_line_of_its_file(tmp_path):
    (tmp_path / "token").write_bytes(b"\xef\xbb\xbforca-api-abc\rfor the laptop\r")
    assert find_credentials({"ORCA_TOKEN_FILE": str(tmp_path / "token")}).token == "orca-api-abc"


def test_empty_token_file_is_rejected(tmp_path):
    (tmp_path / "token").touch()
    with pytest.raises(InvalidRequestError, match="is empty"):
        find_credentials({"ORCA_TOKEN_FILE": str(tmp_path / "token")})


def test_node_configuration_is_decoded_like_other_text():
    assert decode_config(b'\xef\xbb\xbf# note\rname = "n1"\r', filename="cluster.toml").name == "n1"
    with pytest.raises(InvalidConfigError, match=r"cluster\.toml:1"):
        decode_config(b"# caf\xe9", filename="cluster.toml")
