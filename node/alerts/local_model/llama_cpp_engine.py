"""The llama.cpp adapter: the only module that calls the library, imported only by the worker process."""

import contextlib
import ctypes
import hashlib
import shutil
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import numpy as np

from node.alerts.local_model.chat_format import chat_frame
from node.alerts.local_model.messages import Answer, Completion
from orca.errors import NotAvailableError

CONTEXT_TOKENS: Final = 1280
BATCH_TOKENS: Final = 128
_SEVERE: Final = 4  # GGML_LOG_LEVEL_ERROR
_CANDIDATE: Final = np.dtype([("id", np.int32), ("logit", np.float32), ("p", np.float32)])
_SHORTLIST: Final = 16
"""Checking a token against a grammar is slow, so the likeliest ones are tried before the whole vocabulary."""
FILES_MAX: Final = 2
"""One for the examples of `orca ask`, and the one that is being written."""
FREE_BYTES_MIN: Final = 2 << 30
"""Nothing is stored on a disk with less space, since a file takes up to 150 MB."""


class PrefixCache:
    """The files in `directory` that belong to one model file and one `engine_version`."""

    def __init__(self, directory: Path, model: Path, engine_version: str) -> None:
        self._directory = directory
        file = model.stat()
        self._identity = f"{model}\0{file.st_size}\0{file.st_mtime_ns}\0{engine_version}\0"

    def path(self, prefix: str) -> Path:
        """Return the file for `prefix`, which may not exist."""
        return self._directory / hashlib.sha256((self._identity + prefix).encode()).hexdigest()[:32]

    def make_room(self) -> bool:
        """Remove the oldest files, and return whether another may be written."""
        try:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            for old in sorted(self._directory.iterdir(), key=lambda one: -one.stat().st_mtime_ns)[FILES_MAX - 1 :]:
                old.unlink()
            return shutil.disk_usage(self._directory).free >= FREE_BYTES_MIN
        except OSError:
            return False


class Engine:
    """A loaded model. Raises NotAvailableError when `path` cannot be loaded."""

    def __init__(self, path: str, threads: int, cache_dir: str = "") -> None:
        import llama_cpp

        self._api: Any = llama_cpp
        self._errors: list[str] = []
        self._listener = llama_cpp.llama_log_callback(self._listen)  # keep a reference: C calls it while loaded
        llama_cpp.llama_log_set(self._listener, ctypes.c_void_p(0))
        llama_cpp.llama_backend_init()
        wanted = llama_cpp.llama_model_default_params()
        wanted.n_gpu_layers = 0
        # Weights are rearranged for the CPU when they are loaded, so mapping the file would hold them twice.
        if hasattr(wanted, "load_mode"):
            wanted.load_mode = llama_cpp.LLAMA_LOAD_MODE_NONE
        else:
            wanted.use_mmap = False
        self._model = llama_cpp.llama_model_load_from_file(path.encode(), wanted)
        if not self._model:
            raise NotAvailableError(f"cannot load the model: {self._reason()}")
        self._vocabulary = llama_cpp.llama_model_get_vocab(self._model)
        self._vocabulary_size = llama_cpp.llama_vocab_n_tokens(self._vocabulary)
        settings = llama_cpp.llama_context_default_params()
        settings.n_ctx = CONTEXT_TOKENS
        settings.n_batch = settings.n_ubatch = BATCH_TOKENS
        settings.n_threads = settings.n_threads_batch = threads
        self._context = llama_cpp.llama_init_from_model(self._model, settings)
        if not self._context:
            raise NotAvailableError(f"cannot allocate the model context: {self._reason()}")
        self._memory = llama_cpp.llama_get_memory(self._context)
        self._cache = PrefixCache(Path(cache_dir), Path(path), llama_cpp.__version__) if cache_dir else None
        self._prefix: list[int] = []
        """The tokens at the start of the context."""
        self._evaluated = 0

    def _listen(self, level: int, text: bytes, _: object) -> None:
        if level == _SEVERE:
            self._errors = [*self._errors[-3:], text.decode(errors="replace").strip()]

    def _reason(self) -> str:
        return self._errors[-1] if self._errors else "llama.cpp gave no reason"

    def use_threads(self, threads: int) -> None:
        """Set the number of threads for later requests."""
        self._api.llama_set_n_threads(self._context, threads, threads)

    def complete(self, request: Completion) -> Answer:
        """Generate the likeliest text that the grammar allows. Raises NotAvailableError."""
        self._evaluated = 0
        if request.is_chat:
            prefix, prompt = [], self._chat_tokens(request.prefix + request.prompt)
        else:
            prefix, prompt = self._tokenize(request.prefix, is_first=True), self._tokenize(request.prompt)
        if not prompt or len(prefix) + len(prompt) + request.tokens_max > CONTEXT_TOKENS:
            raise NotAvailableError("the prompt does not fit the model's context")

        grammar = self._api.llama_sampler_init_grammar(self._vocabulary, request.grammar.encode(), b"root")
        if not grammar:
            raise NotAvailableError(f"invalid grammar: {self._reason()}")
        try:
            self._start_with(prefix, request.prefix)
            self._decode(prompt)
            text = self._generate(grammar, request.tokens_max)
        finally:
            self._api.llama_sampler_free(grammar)
        return Answer(text=text, tokens=self._evaluated)

    def _chat_tokens(self, message: str) -> list[int]:
        """Return the start of a chat in the model's own format."""
        template = self._api.llama_model_chat_template(self._model, None) or b""
        bos_token = self._text_of(self._api.llama_vocab_bos(self._vocabulary))
        eos_token = self._text_of(self._api.llama_vocab_eos(self._vocabulary))
        frame = chat_frame(template.decode(errors="replace"), bos_token, eos_token, time.strftime)

        # Only the template may have special tokens. Otherwise the message could end itself.
        return [
            *self._tokenize(frame.opening, is_template=True),
            *self._tokenize(message),
            *self._tokenize(frame.closing, is_template=True),
        ]

    def _text_of(self, token: int) -> str:
        if token < 0:
            return ""  # the model has no such token
        return str(self._api.llama_vocab_get_text(self._vocabulary, token).decode(errors="replace"))

    def _generate(self, grammar: Any, tokens_max: int) -> str:
        text, piece = b"", ctypes.create_string_buffer(256)
        for _ in range(tokens_max):
            token = self._best_token(grammar)
            if token is None:
                break
            if self._api.llama_vocab_is_eog(self._vocabulary, token):
                return text.decode(errors="replace")
            self._api.llama_sampler_accept(grammar, token)
            size = self._api.llama_token_to_piece(self._vocabulary, token, piece, len(piece), 0, False)
            text += piece.raw[: max(0, size)]
            self._decode([token])
        return ""

    def _best_token(self, grammar: Any) -> int | None:
        raw = self._api.llama_get_logits_ith(self._context, -1)
        logits = np.ctypeslib.as_array(raw, shape=(self._vocabulary_size,))
        for ids in (np.argpartition(logits, -_SHORTLIST)[-_SHORTLIST:], np.arange(self._vocabulary_size)):
            candidates = np.zeros(len(ids), dtype=_CANDIDATE)
            candidates["id"], candidates["logit"] = ids, logits[ids]
            array = self._api.llama_token_data_array(
                data=candidates.ctypes.data_as(self._api.llama_token_data_p), size=len(ids), selected=-1, sorted=False
            )
            self._api.llama_sampler_apply(grammar, ctypes.byref(array))
            best = candidates[candidates["logit"].argmax()]
            if np.isfinite(best["logit"]):
                return int(best["id"])
        return None

    def _start_with(self, tokens: list[int], text: str) -> None:
        """Make the context hold exactly the prefix: from the last request, from the cache, or by evaluating it."""
        if tokens == self._prefix and self._api.llama_memory_seq_rm(self._memory, 0, len(tokens), -1):
            return
        self._prefix = []
        self._api.llama_memory_clear(self._memory, False)
        restored = self._restore(tokens, text) if tokens else 0
        if not restored:
            self._api.llama_memory_clear(self._memory, False)
        # Store after each batch: on a saturated host the process may be killed as hung before the last one.
        for start in range(restored, len(tokens), BATCH_TOKENS):
            self._decode(tokens[start : start + BATCH_TOKENS])
            self._store(tokens[: start + BATCH_TOKENS], text)
        self._prefix = tokens

    def _restore(self, tokens: list[int], text: str) -> int:
        """Load the cached start of the prefix, and return its number of tokens."""
        if self._cache is None or not (file := self._cache.path(text)).is_file():
            return 0
        stored, count = (self._api.llama_token * len(tokens))(), ctypes.c_size_t()
        size = self._api.llama_state_seq_load_file(
            self._context, bytes(file), 0, stored, len(tokens), ctypes.byref(count)
        )
        return count.value if size and stored[: count.value] == tokens[: count.value] else 0

    def _store(self, tokens: list[int], text: str) -> None:
        if self._cache is None or not self._cache.make_room():
            return
        file = self._cache.path(text)
        partial, array = file.with_suffix(".part"), (self._api.llama_token * len(tokens))(*tokens)
        with contextlib.suppress(OSError):
            if self._api.llama_state_seq_save_file(self._context, bytes(partial), 0, array, len(tokens)):
                partial.replace(file)
            partial.unlink(missing_ok=True)

    def _tokenize(self, text: str, *, is_first: bool = False, is_template: bool = False) -> list[int]:
        """Tokenize `text`. Special tokens are parsed only if it `is_template`."""
        raw = text.encode()
        room = (self._api.llama_token * (len(raw) + 8))()
        count = self._api.llama_tokenize(self._vocabulary, raw, len(raw), room, len(room), is_first, is_template)
        return list(room[: max(0, count)])

    def _decode(self, tokens: Sequence[int]) -> None:
        """Append `tokens` to the context."""
        for start in range(0, len(tokens), BATCH_TOKENS):
            piece = tokens[start : start + BATCH_TOKENS]
            array = (self._api.llama_token * len(piece))(*piece)
            if self._api.llama_decode(self._context, self._api.llama_batch_get_one(array, len(piece))):
                raise NotAvailableError(f"the model failed to decode the input: {self._reason()}")
        self._evaluated += len(tokens)
