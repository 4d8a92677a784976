"""No log shows a secret of its project: whichever service has it, on a member or a worker, and across any cut."""

import random
from contextlib import aclosing, asynccontextmanager
from types import SimpleNamespace
from urllib.parse import quote

import pytest
import trio
from trio.testing import memory_stream_pair

from consensus.state.commands import EncryptedEntry, PutSecrets
from node.cluster.secrets import SecretValues
from node.cluster.secrets.log_secrets import FindRequest, LogSecrets
from node.cluster.secrets.resolver import WITHHELD
from node.core.secrets.joined_lines import MARGIN_CHARACTERS
from node.mesh.length_prefixed_stream import FrameStream
from node.runtime.interface import LogStream
from node.runtime.wasm.logs import LINE_BYTES_MAX, AllocationLog
from node.workloads.masked_logs import LogMasker, read_lines
from orca.errors import ForbiddenError, NotAvailableError
from orca.model.replicas.allocation import Allocation
from orca.model.spec.service import LogSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.state.command_builders import done
from tests.support.node.cluster.secrets.vault import Group, OneKeyVault

TOKEN = "Ibis/token+6677"


class Cluster:
    """A member, and a worker that reaches it in memory while `members` lists it."""

    def __init__(self):
        self.group = Group()
        self.vault = OneKeyVault()
        self.members = ["member"]
        self.node = "worker"
        self.nodes = {"member": self._log_secrets(self.vault), "worker": self._log_secrets(OneKeyVault(is_shut=True))}
        self.place_on_worker("shop")

    def place_on_worker(self, project):
        """Give the worker a replica of `project`, without which no member responds to it."""
        spec = make_spec("on-worker", project=project)
        self.group.cluster.put(spec)
        template = self.group.state.services[spec.id].current.template
        replica = Allocation(id=f"of-{project}", service=spec.id, revision=1, template=template, slot=0, node="worker")
        self.group.state.allocations[replica.id] = replica

    def _log_secrets(self, vault):
        values = SecretValues(lambda: self.group.state, vault, peers=None)
        return LogSecrets(lambda: self.group.state, vault, values, self, lambda: self.members)

    @asynccontextmanager
    async def connect(self, node, _purpose):
        ours, theirs = memory_stream_pair()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.nodes[node].rpc.serve, "worker", FrameStream(theirs))
            yield FrameStream(ours)

    def set_secret(self, secret, value):
        version, ciphertext = self.vault.seal(secret, value.encode())
        entry = EncryptedEntry(secret=secret, key_version=version, ciphertext=ciphertext)
        done(self.group.cluster, PutSecrets, entries=(entry,))


class Log:
    """The log of a replica that was given no secret. It stands in for the runtime."""

    def __init__(self, directory):
        self.now_ms = 1_000_000
        self._log = AllocationLog(directory, LogSpec(), lambda: self.now_ms)

    def write(self, text, stream=LogStream.STDOUT):
        self._log.write(stream, text.encode())

    def logs(self, _allocation, *, follow=False, tail=None, since_ms=None):
        return aclosing(self._log.lines(follow=follow, tail=tail, since_ms=since_ms))

    async def read(self, find, **options):
        lines = []

        async def keep(line):
            lines.append(line.text)

        await read_lines(self, "a", find, keep, **options)
        return lines


@pytest.fixture
def cluster():
    made = Cluster()
    made.set_secret("shop/token", TOKEN)
    return made


@pytest.fixture(params=["member", "worker"])
async def find(request, cluster):
    return await cluster.nodes[request.param].finder("shop", None)


@pytest.fixture
def log(tmp_path):
    return Log(tmp_path / "log")


async def mask(find, *texts, cuts=(), masker=None, **options):
    flags = [index in cuts for index in range(len(texts))]
    masked = await (masker or LogMasker()).mask(find, texts, ["stdout"] * len(texts), flags, **options)
    return [masked.get(index, text) for index, text in enumerate(texts)]


async def test_secret_of_another_service_is_masked_also_in_a_url_and_once_it_is_set(cluster, find):
    lines = (f"GET /hooks/{TOKEN}", f"GET /?t={quote(TOKEN, safe='')}&page=2", "later-value")
    assert await mask(find, *lines) == ["GET /hooks/[redacted]", "GET /?t=[redacted]&page=2", "later-value"]

    cluster.set_secret("shop/later", "later-value")

    assert await mask(find, "later-value") == ["[redacted]"]


async def test_only_the_secrets_that_belong_to_the_project_or_that_it_uses_are_masked(cluster, find):
    cluster.set_secret("blog/token", "of-the-blog")
    cluster.set_secret("/used", "cluster-wide")
    cluster.set_secret("/unused", "for-others")
    cluster.set_secret("shop/.variables", "listen on port")
    cluster.group.cluster.put(make_spec(project="shop", env={"A": "${secrets.used}"}))

    assert await mask(find, "of-the-blog cluster-wide for-others listen") == [
        "of-the-blog [redacted] for-others listen"
    ]


async def test_start_of_a_secret_confirms_no_guess(find):
    guesses = [f"{TOKEN[:-1]}…", TOKEN[1:], TOKEN[:-1]]
    assert await mask(find, *guesses, cuts={2}) == guesses


@pytest.mark.parametrize("written", [TOKEN, quote(TOKEN, safe="")])
async def test_secret_is_masked_wherever_a_long_line_is_cut(find, log, written):
    for before_cut in range(1, len(written)):
        log.write("." * (LINE_BYTES_MAX - before_cut) + written[: before_cut + 1])
        log.write("meanwhile\n", LogStream.STDERR)
        log.write(f"{written[before_cut + 1 :]} end\n")

    shown = [line.lstrip(".") for line in await log.read(find)]

    assert shown == ["meanwhile", "[redacted] end"] * (len(written) - 1)


@pytest.mark.parametrize("earlier_lines", [0, 40])
async def test_reading_from_the_middle_of_a_long_line_shows_no_rest_of_a_secret(find, log, earlier_lines):
    log.write("earlier\n" * earlier_lines)
    log.write("." * (LINE_BYTES_MAX - 3) + TOKEN[:5])
    log.now_ms += 5
    log.write(f"{TOKEN[5:]} end\n")

    whole = "." * (LINE_BYTES_MAX - 3) + "[redacted] end"
    assert await log.read(find, tail=1) == [whole]
    assert await log.read(find, since_ms=log.now_ms - 1) == [whole]
    assert await log.read(find, tail=0) == []
    assert len(await log.read(find, tail=100)) == earlier_lines + 1


@pytest.mark.parametrize("length", [LINE_BYTES_MAX - 1, LINE_BYTES_MAX, 2 * LINE_BYTES_MAX, 40_000, 2**20])
async def test_long_line_stays_one_line_and_counts_once_in_a_tail(log, length):
    lines = [*["short"] * 20, "a" * length, "b" * length, "last"]
    log.write("\n".join(lines) + "\n")

    assert await log.read(None) == lines
    assert await log.read(None, tail=2) == lines[-2:]
    assert await log.read(None, tail=4) == lines[-4:]


async def test_output_without_line_breaks_is_divided_beyond_the_limit(log):
    log.write("x" * 3 * 2**20 + "\n")
    lengths = list(map(len, await log.read(None)))
    assert (len(lengths), sum(lengths)) == (3, 3 * 2**20)


async def test_followed_long_line_waits_for_its_end_while_the_other_stream_goes_on(find, log):
    send, receive = trio.open_memory_channel(0)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: read_lines(log, "a", find, send.send, follow=True))
        log.write("x" * 40_000)
        log.write("meanwhile\n", LogStream.STDERR)
        assert (await receive.receive()).text == "meanwhile"
        log.write("end\n")
        assert (await receive.receive()).text == "x" * 40_000 + "end"
        nursery.cancel_scope.cancel()


async def test_followed_log_shows_its_tail_and_then_each_new_line(find, log):
    log.write("earlier\n" * 40 + "last\n")
    send, receive = trio.open_memory_channel(0)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: read_lines(log, "a", find, send.send, follow=True, tail=1))
        assert (await receive.receive()).text == "last"
        log.write(f"new {TOKEN}\n")
        assert (await receive.receive()).text == "new [redacted]"
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("seed", range(20))
async def test_no_part_of_a_secret_is_left_however_lines_are_cut_and_batched(find, seed):
    rng = random.Random(seed)
    pieces, cuts = [], set()
    for _ in range(5):
        at = rng.randrange(len(TOKEN) + 1)
        cuts.add(len(pieces))
        pieces += ["é" * 8000 + TOKEN[:at], f"{TOKEN[at:]}, {TOKEN}."]

    masker, shown = LogMasker(), []
    while len(shown) < len(pieces):
        start = len(shown)
        batch = pieces[start : start + rng.randint(1, 4)]
        shown += await mask(find, *batch, cuts={cut - start for cut in cuts}, masker=masker)

    assert set("".join(shown).replace("[redacted]", "")) == set("é, .")


async def test_both_sides_of_a_character_that_docker_has_cut_in_two_are_masked(cluster, find):
    cluster.set_secret("shop/word", "Schlüsselwort")
    first, second = await mask(find, "." * 5000 + "Schl\ufffd", "\ufffdsselwort" + "." * 5000, cuts={0})
    assert (first + second).strip(".") == "[redacted]"


async def test_first_line_after_a_gap_may_be_the_rest_of_a_long_one(find):
    line = TOKEN[3:].ljust(MARGIN_CHARACTERS) + "end"
    assert await mask(find, line, "next", follows_gap=True) == ["[redacted]end", "next"]


async def test_last_output_without_a_line_break_stays_whole(find):
    assert await mask(find, "done", cuts={0}) == ["done"]


async def test_project_without_secrets_has_nothing_masked_and_needs_no_member(cluster):
    cluster.members = []
    find = await cluster.nodes["worker"].finder("blog", None)
    assert await mask(find, "." * 5000, cuts={0}, follows_gap=True) == ["." * 5000]


async def test_worker_finds_secrets_in_more_text_than_one_request_takes(cluster):
    find = await cluster.nodes["worker"].finder("shop", None)
    assert set(await mask(find, *[TOKEN + "." * 5000] * 300)) == {"[redacted]" + "." * 5000}


async def test_worker_without_a_member_withholds_the_lines_or_leaves_them_for_later(cluster):
    cluster.members = []
    find = await cluster.nodes["worker"].finder("shop", None)

    assert await mask(find, TOKEN, "other") == [WITHHELD, WITHHELD]
    with pytest.raises(NotAvailableError):
        await mask(find, TOKEN, may_withhold=False)


async def test_worker_cannot_test_guesses_about_a_project_that_it_does_not_run(cluster):
    cluster.set_secret("bank/token", TOKEN)
    guess = FindRequest(project="bank", revision=0, text=TOKEN)
    with pytest.raises(ForbiddenError):
        await cluster.nodes["member"].rpc.handle("worker", guess)

    cluster.place_on_worker("bank")
    assert (await cluster.nodes["member"].rpc.handle("worker", guess)).spans == [(0, len(TOKEN))]


async def test_worker_asks_no_member_of_the_last_release(cluster):
    cluster.group.state.schema = 8
    cluster.nodes["member"] = SimpleNamespace()
    find = await cluster.nodes["worker"].finder("shop", None)
    assert await mask(find, "a line") == ["a line"]
