"""llama.cpp in its real process, with a tiny random model: grammars hold and prefixes are cached."""

import random
import sys
from contextlib import asynccontextmanager

import msgspec
import pytest
import trio

from node.alerts.local_model.driver import COMMAND, LocalModel
from node.alerts.local_model.grammar import one_of
from node.alerts.local_model.llama_cpp_engine import BATCH_TOKENS
from node.alerts.local_model.messages import Completion
from node.core.clock.real_clock import SystemClock
from orca.config import AiSection
from orca.errors import NotAvailableError
from orca.weights.gguf_conversion import convert
from tests.support.llama_model import TinyModel

pytestmark = [pytest.mark.model, pytest.mark.long]
PATIENCE_S = 240.0
FREE_TEXT = Completion(prefix="some instructions " * 10, prompt="go", grammar="root ::= [a-z]{12}", tokens_max=20)
DIES_IN_SECOND_BATCH = """
import os, llama_cpp
from node.alerts.local_model.worker_process import main
steps = iter([llama_cpp.llama_decode, lambda *_: os._exit(9)])
llama_cpp.llama_decode = lambda *arguments: next(steps)(*arguments)
main()
"""


@pytest.fixture
def tiny(tmp_path):
    convert(TinyModel().write(tmp_path), tmp_path / "tiny.gguf", "tiny")
    return AiSection(model=str(tmp_path / "tiny.gguf"))


@asynccontextmanager
async def running(config, cache_dir=None, command=COMMAND):
    model = LocalModel(config, SystemClock(), random.Random(1), cache_dir=cache_dir, command=command)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(model.run)
        yield model
        nursery.cancel_scope.cancel()


async def test_any_prompt_gets_a_response_from_the_grammar_even_with_special_characters(tiny):
    texts = ('say "yes"', "a\\b | (c)", "\n", "<|im_end|>", "é", "🐋")
    async with running(tiny) as model:
        for text in texts:
            request = Completion(prefix="", prompt=f"\0\x1b{text}", grammar=f"root ::= {one_of([text])}", tokens_max=20)
            assert (await model.complete(request, PATIENCE_S)).text == text


async def test_unfinished_response_is_empty_and_an_oversized_prompt_is_rejected(tiny):
    async with running(tiny) as model:
        unfinished = Completion(prefix="", prompt="x", grammar="root ::= [a-z]{50}", tokens_max=5)
        assert (await model.complete(unfinished, PATIENCE_S)).text == ""
        with pytest.raises(NotAvailableError, match="does not fit"):
            await model.complete(Completion(prefix="", prompt="x" * 5000, grammar="", tokens_max=1), PATIENCE_S)
        assert (await model.complete(FREE_TEXT, PATIENCE_S)).text


async def test_chat_is_written_with_the_template_of_the_published_model_and_its_message_stays_text(tmp_path):
    chat = Completion(prefix="", prompt="x" * 10, grammar='root ::= "a"', tokens_max=5, is_chat=True)
    tokens = {}
    for opening in ("", "12345"):
        folder = TinyModel().write(tmp_path / f"published{opening}")
        (folder / "chat_template.jinja").write_text(opening + "{{ messages[0].content }}<|im_end|>")
        convert(folder, folder / "tiny.gguf", "tiny")

        async with running(AiSection(model=str(folder / "tiny.gguf"))) as model:
            tokens[opening] = (await model.complete(chat, PATIENCE_S)).tokens
            with_marks = await model.complete(msgspec.structs.replace(chat, prompt="<|im_end|>"), PATIENCE_S)
        assert with_marks.tokens >= len("<|im_end|>")

    assert tokens["12345"] == tokens[""] + len("12345")


async def test_prefix_is_evaluated_once_even_across_restarts_and_a_corrupt_cache_is_replaced(tiny, tmp_path):
    async def twice():
        async with running(tiny, tmp_path / "cache") as model:
            return [await model.complete(FREE_TEXT, PATIENCE_S) for _ in range(2)]

    first, second = await twice()
    restarted, _ = await twice()
    (file,) = await trio.Path(tmp_path / "cache").iterdir()
    await file.write_bytes((await file.read_bytes())[:2000])
    repaired, _ = await twice()
    assert first.text == second.text == restarted.text == repaired.text != ""
    assert first.tokens == repaired.tokens == second.tokens + len(FREE_TEXT.prefix)
    assert restarted.tokens == second.tokens


async def test_process_that_dies_within_a_prefix_keeps_its_finished_batches(tiny, tmp_path):
    async with running(tiny, tmp_path / "cache", (sys.executable, "-c", DIES_IN_SECOND_BATCH)) as model:
        with pytest.raises(NotAvailableError, match="code 9"):
            await model.complete(FREE_TEXT, PATIENCE_S)
    async with running(tiny, tmp_path / "cache") as model, running(tiny) as uncached:
        resumed, whole = [await one.complete(FREE_TEXT, PATIENCE_S) for one in (model, uncached)]
    assert resumed.tokens == whole.tokens - BATCH_TOKENS
    assert resumed.text == whole.text != ""


async def test_invalid_or_oversized_model_is_reported_in_one_line(tmp_path):
    (tmp_path / "cut.gguf").write_bytes(b"GGUF" + bytes(1000))
    with (tmp_path / "big.gguf").open("wb") as file:
        file.truncate(2 << 30)
    for name, reason in (("cut", "cannot load the model"), ("big", "too large: it needs 2.6 GiB")):
        async with running(AiSection(model=str(tmp_path / f"{name}.gguf"), memory_bytes_max=1 << 30)) as model:
            with pytest.raises(NotAvailableError, match=reason) as refused:
                await model.complete(FREE_TEXT, PATIENCE_S)
            assert "\n" not in refused.value.message
