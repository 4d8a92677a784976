"""The llama.cpp adapter: the only module that calls the library, imported only by the worker process."""

import ctypes
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import takewhile
from typing import Any, Final

import numpy as np

from node.alerts.local_model.messages import Answer, Choice, Question
from orca.errors import NotAvailableError

CONTEXT_TOKENS: Final = 2048
"""The longest context; a longer one loses its beginning."""
ENDINGS_TOKENS: Final = 1024
"""The most tokens of endings scored together. Their logits take about 200 MB."""
BATCH_TOKENS: Final = 256
ANSWERS_MAX: Final = 16
SEQUENCES_MAX: Final = 64
_SEVERE: Final = 4  # GGML_LOG_LEVEL_ERROR


class Engine:
    """A loaded model. Raises NotAvailableError when `path` cannot be loaded."""

    def __init__(self, path: str, threads: int) -> None:
        import llama_cpp

        self._api: Any = llama_cpp
        self._errors: list[str] = []
        self._listener = llama_cpp.llama_log_callback(self._listen)  # keep a reference: C calls it while loaded
        llama_cpp.llama_log_set(self._listener, ctypes.c_void_p(0))
        llama_cpp.llama_backend_init()
        wanted = llama_cpp.llama_model_default_params()
        wanted.n_gpu_layers = 0
        self._model = llama_cpp.llama_model_load_from_file(path.encode(), wanted)
        if not self._model:
            raise NotAvailableError(f"cannot load the model: {self._reason()}")
        self._vocabulary = llama_cpp.llama_model_get_vocab(self._model)
        self._words = llama_cpp.llama_vocab_n_tokens(self._vocabulary)
        settings = llama_cpp.llama_context_default_params()
        settings.n_ctx = CONTEXT_TOKENS + ENDINGS_TOKENS
        settings.n_batch = settings.n_ubatch = BATCH_TOKENS
        settings.n_threads = settings.n_threads_batch = threads
        settings.n_seq_max = SEQUENCES_MAX + 1
        settings.kv_unified = True  # endings share the KV cache of their context
        self._context = llama_cpp.llama_init_from_model(self._model, settings)
        if not self._context:
            raise NotAvailableError(f"cannot allocate the model context: {self._reason()}")
        self._memory = llama_cpp.llama_get_memory(self._context)
        self._read: list[int] = []
        """The tokens in sequence 0."""
        self._tokens = 0
        self._answers: dict[Choice, tuple[float, ...]] = {}
        """Cached scores, most recently used last."""

    def _listen(self, level: int, text: bytes, _: object) -> None:
        if level == _SEVERE:
            self._errors = [*self._errors[-3:], text.decode(errors="replace").strip()]

    def _reason(self) -> str:
        return self._errors[-1] if self._errors else "llama.cpp gave no reason"

    def answer(self, question: Question) -> Answer:
        """Return the log-probability of each ending of each choice."""
        self._tokens = 0
        return Answer(scores=tuple(self._cached_score(one) for one in question.choices), tokens=self._tokens)

    def _cached_score(self, choice: Choice) -> tuple[float, ...]:
        """Score `choice` through the cache, since every request repeats the same baseline prompts."""
        scores = self._answers.pop(choice, None) or self._score(choice)
        self._answers[choice] = scores
        while len(self._answers) > ANSWERS_MAX:
            del self._answers[next(iter(self._answers))]
        return scores

    def _score(self, choice: Choice) -> tuple[float, ...]:
        """Score the endings in parallel, each as a sequence that continues the context."""
        context = self._tokenized(choice.context, is_first=True)[-CONTEXT_TOKENS:]
        endings = [self._tokenized(one, is_first=False) for one in choice.endings]
        first = self._read_context(context)
        scores: list[float] = []
        for group in _groups(endings):
            scores += self._score_group(group, len(context), first)
        return tuple(scores)

    def _read_context(self, context: list[int]) -> np.ndarray[Any, np.dtype[np.float64]]:
        """Load `context` into sequence 0 and return the log-probabilities of the next token."""
        same = sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], zip(self._read, context, strict=False)))
        same = min(same, len(context) - 1)  # decode the last token again to get its logits
        self._api.llama_memory_seq_rm(self._memory, 0, same, -1)
        self._read = context
        for start in range(same, len(context), BATCH_TOKENS):
            piece = context[start : start + BATCH_TOKENS]
            self._decode([(token, start + at, 0, False) for at, token in enumerate(piece[:-1])] + [
                (piece[-1], start + len(piece) - 1, 0, True)
            ])  # fmt: skip
        return self._log_probabilities(-1)

    def _score_group(
        self, endings: Sequence[list[int]], at: int, first: np.ndarray[Any, np.dtype[np.float64]]
    ) -> list[float]:
        scores = [float(first[ending[0]]) if ending else 0.0 for ending in endings]
        rest = [
            (token, at + place, number + 1, ending[place + 1])
            for number, ending in enumerate(endings)
            for place, token in enumerate(ending[:-1])
        ]
        for number in range(len(endings)):
            self._api.llama_memory_seq_cp(self._memory, 0, number + 1, -1, -1)
        for start in range(0, len(rest), BATCH_TOKENS):
            piece = rest[start : start + BATCH_TOKENS]
            self._decode([(token, place, sequence, True) for token, place, sequence, _ in piece])
            for index, (_, _, sequence, following) in enumerate(piece):
                scores[sequence - 1] += float(self._log_probabilities(index)[following])
        for number in range(len(endings)):
            self._api.llama_memory_seq_rm(self._memory, number + 1, -1, -1)
        return scores

    def _tokenized(self, text: str, *, is_first: bool) -> list[int]:
        """Tokenize `text` as plain data, without parsing special tokens."""
        raw = text.encode()
        room = (self._api.llama_token * (len(raw) + 8))()
        count = self._api.llama_tokenize(self._vocabulary, raw, len(raw), room, len(room), is_first, False)
        found = list(room[: max(0, count)])
        return found or ([self._api.llama_vocab_bos(self._vocabulary)] if is_first else [])

    def _decode(self, tokens: Sequence[tuple[int, int, int, bool]]) -> None:
        """Decode a batch of `(token, position, sequence, wants logits)`."""
        with self._batch(len(tokens)) as batch:
            for index, (token, position, sequence, is_asked) in enumerate(tokens):
                batch.token[index], batch.pos[index] = token, position
                batch.n_seq_id[index], batch.seq_id[index][0] = 1, sequence
                batch.logits[index] = is_asked
            batch.n_tokens = len(tokens)
            if self._api.llama_decode(self._context, batch):
                raise NotAvailableError(f"the model failed to decode the input: {self._reason()}")
        self._tokens += len(tokens)

    @contextmanager
    def _batch(self, size: int) -> Iterator[Any]:
        batch = self._api.llama_batch_init(size, 0, 1)
        try:
            yield batch
        finally:
            self._api.llama_batch_free(batch)

    def _log_probabilities(self, index: int) -> np.ndarray[Any, np.dtype[np.float64]]:
        """Return the log-probabilities of the token that follows `index` in the last batch."""
        raw = self._api.llama_get_logits_ith(self._context, index)
        logits = np.ctypeslib.as_array(raw, shape=(self._words,)).astype(np.float64)
        top = logits.max()
        return np.asarray(logits - top - np.log(np.exp(logits - top).sum()))


def _groups(endings: Sequence[list[int]]) -> Iterator[list[list[int]]]:
    """Split `endings` into groups that can be scored together."""
    group: list[list[int]] = []
    for one in endings:
        if group and (len(group) == SEQUENCES_MAX or sum(map(len, group)) + len(one) > ENDINGS_TOKENS):
            yield group
            group = []
        group.append(one[:ENDINGS_TOKENS])
    if group:
        yield group
