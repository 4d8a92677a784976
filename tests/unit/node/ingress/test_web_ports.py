"""The record of who has port 80, which users edit."""

import pytest

from node.ingress.web_ports import read_holder


@pytest.mark.parametrize(
    ("content", "holder"),
    [(b"ingress\n", "ingress"), (b"\xef\xbb\xbfIngress \r\n", "ingress"), (b"ingres\n", "other"), (b"\xff", "other")],
)
def test_only_the_right_word_gives_a_port_to_the_ingress(tmp_path, content, holder):
    (tmp_path / "port-80").write_bytes(content)
    assert read_holder(tmp_path / "port-80") == holder
