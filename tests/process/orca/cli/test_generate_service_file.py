"""`orca generate`: a file on standard output, the rest beside it, and nothing deployed."""

import msgspec

from orca.specs.text_loader import load_text
from tests.process.orca.cli.test_cli import orca
from tests.support.node.api.fake_node import FakeControl
from tests.support.node.api.raw import serving


async def test_output_is_a_service_file_and_the_plan_is_printed_separately() -> None:
    control = FakeControl()
    async with serving(control) as addresses:
        host, port = addresses.tcp[0]
        done = await orca(f"{host}:{port}", "generate", "postgres with 1 GB and unicorns")
        assert done.returncode == 0
        assert load_text(done.stdout, filename="service.toml").specs[0].name == "postgres"
        assert b"unrecognized words: unicorns" in done.stderr
        assert b"orca secrets set postgres_password" in done.stderr
        assert b"postgres would be created" in done.stderr
        assert control.specs == {}, "nothing is ever applied"


async def test_without_a_node_there_is_a_file_and_no_plan() -> None:
    done = await orca("127.0.0.1:1", "generate", "redis", "--json")
    answer = msgspec.json.decode(done.stdout)
    assert (done.returncode, answer["plan"], answer["specs"][0]["name"]) == (0, None, "redis")
    assert "cannot connect to a node" in answer["problem"]
