"""The check for the `ai` extra, and a tiny random language model with a reference implementation."""

import importlib.util
import json
import random
import struct
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, TypeAlias

import numpy as np

from orca.weights.gguf_conversion import convert

Array: TypeAlias = np.ndarray[Any, np.dtype[np.float64]]
INSTALL = ".ci/install-model"
INSTALLED_MODEL = "ORCA_TEST_MODEL"
"""The variable that holds the path of the real model during a test run; empty if there is none."""
WIDTH, LAYERS, HEADS, KEY_HEADS, HIDDEN, TURN = 64, 2, 4, 2, 96, 500.0
SIZE: Final = 260
PAIR: Final = "ab"
"""The one pair of bytes that has a token of its own, which is number 256."""


def why_no_model() -> str:
    """Empty when there is all that a model needs beside its file."""
    names = ("llama_cpp", "gguf", "huggingface_hub")
    missing = [name for name in names if importlib.util.find_spec(name) is None]
    return f"{' and '.join(missing)} not installed ({INSTALL})" if missing else ""


class TinyModel:
    """Built like SmolLM2, with random weights."""

    def __init__(self, seed: int = 1) -> None:
        rng = np.random.default_rng(seed)

        def some(*shape: int) -> Array:
            """Numbers that 16 bits hold exactly."""
            raw = rng.normal(0.0, 0.3, shape).astype("<f4").view("<u4") & 0xFFFF0000
            return raw.view("<f4").astype(np.float64)

        size = WIDTH // HEADS
        self.tensors = {"model.embed_tokens.weight": some(SIZE, WIDTH), "model.norm.weight": some(WIDTH) + 1.0}
        for number in range(LAYERS):
            shapes = {
                "self_attn.q_proj": (HEADS * size, WIDTH),
                "self_attn.k_proj": (KEY_HEADS * size, WIDTH),
                "self_attn.v_proj": (KEY_HEADS * size, WIDTH),
                "self_attn.o_proj": (WIDTH, HEADS * size),
                "mlp.gate_proj": (HIDDEN, WIDTH),
                "mlp.up_proj": (HIDDEN, WIDTH),
                "mlp.down_proj": (WIDTH, HIDDEN),
                "input_layernorm": (WIDTH,),
                "post_attention_layernorm": (WIDTH,),
            }
            for name, shape in shapes.items():
                self.tensors[f"model.layers.{number}.{name}.weight"] = some(*shape)

    def write(self, folder: Path) -> Path:
        """Write the model in its published format."""
        folder.mkdir(parents=True, exist_ok=True)
        config = {
            "architectures": ["LlamaForCausalLM"],
            "vocab_size": SIZE,
            "hidden_size": WIDTH,
            "intermediate_size": HIDDEN,
            "num_hidden_layers": LAYERS,
            "num_attention_heads": HEADS,
            "num_key_value_heads": KEY_HEADS,
            "max_position_embeddings": 4096,
            "rms_norm_eps": 1e-5,
            "rope_theta": TURN,
            "rope_scaling": None,
            "bos_token_id": 257,
            "eos_token_id": 258,
        }
        (folder / "config.json").write_text(json.dumps(config))
        (folder / "tokenizer.json").write_text(json.dumps(_tokenizer()))
        header, at, body = {}, 0, b""
        for name, values in self.tensors.items():
            piece = (values.astype("<f4").view("<u4") >> 16).astype("<u2").tobytes()
            header[name] = {"dtype": "BF16", "shape": values.shape, "data_offsets": (at, at + len(piece))}
            at, body = at + len(piece), body + piece
        text = json.dumps(header).encode()
        (folder / "model.safetensors").write_bytes(struct.pack("<Q", len(text)) + text + body)
        return folder

    def write_gguf(self, file: Path) -> Path:
        """Write the model as llama.cpp reads it."""
        with tempfile.TemporaryDirectory() as folder:
            convert(self.write(Path(folder)), file, "tiny")
        return file

    def score(self, context: str, ending: str) -> float:
        """The log-probability of `ending` after `context`, computed directly in 64 bits."""
        first, rest = tokens_of(context), tokens_of(ending)
        logs = self._read([*first, *rest])
        return float(sum(logs[len(first) + at - 1, token] for at, token in enumerate(rest)))

    def _read(self, tokens: Sequence[int]) -> Array:
        """Return the next-token log-probabilities at each position."""
        known = self.tensors
        state = known["model.embed_tokens.weight"][list(tokens)]
        for number in range(LAYERS):
            layer = {name.split(".")[-2]: one for name, one in known.items() if f"layers.{number}." in name}
            state = state + _attend(_normal(state, layer["input_layernorm"]), layer)
            read = _normal(state, layer["post_attention_layernorm"])
            gate = read @ layer["gate_proj"].T
            state = state + (gate / (1 + np.exp(-gate)) * (read @ layer["up_proj"].T)) @ layer["down_proj"].T
        found = _normal(state, known["model.norm.weight"]) @ known["model.embed_tokens.weight"].T
        top = found.max(axis=1, keepdims=True)
        return np.asarray(found - top - np.log(np.exp(found - top).sum(axis=1, keepdims=True)))


def tokens_of(text: str) -> list[int]:
    """Bytes, but for the one pair."""
    found: list[int] = []
    for piece in text.encode().split(PAIR.encode()):
        found += [*piece, 256]
    return found[:-1]


def _normal(state: Array, weight: Array) -> Array:
    return np.asarray(state / np.sqrt((state**2).mean(axis=-1, keepdims=True) + 1e-5) * weight)


def _attend(read: Array, layer: dict[str, Array]) -> Array:
    size, length = WIDTH // HEADS, len(read)

    def turned(values: Array, heads: int) -> Array:
        parts = values.reshape(length, heads, size)
        angle = np.arange(length)[:, None] * TURN ** (-np.arange(0, size, 2) / size)
        cos, sin = np.cos(angle)[:, None], np.sin(angle)[:, None]
        left, right = parts[..., : size // 2], parts[..., size // 2 :]
        return np.concatenate([left * cos - right * sin, right * cos + left * sin], axis=-1)

    asked = turned(read @ layer["q_proj"].T, HEADS)
    keys = turned(read @ layer["k_proj"].T, KEY_HEADS).repeat(HEADS // KEY_HEADS, axis=1)
    values = (read @ layer["v_proj"].T).reshape(length, KEY_HEADS, size).repeat(HEADS // KEY_HEADS, axis=1)
    fit = np.einsum("ihd,jhd->hij", asked, keys) / np.sqrt(size)
    fit = np.where(np.tri(length, dtype=bool), fit, -np.inf)
    share = np.exp(fit - fit.max(axis=-1, keepdims=True))
    share /= share.sum(axis=-1, keepdims=True)
    return np.asarray(np.einsum("hij,jhd->ihd", share, values).reshape(length, -1) @ layer["o_proj"].T)


def _tokenizer() -> dict[str, Any]:
    """Bytes have the names that GPT-2 gave them: what can be printed is itself, the rest follows behind."""
    plain = [*range(33, 127), *range(161, 173), *range(174, 256)]
    others = iter(range(256, 512))
    vocabulary = {chr(byte if byte in plain else next(others)): byte for byte in range(256)}
    marks = {257: "<|start|>", 258: "<|end|>"}
    cuts = [
        {"type": "Digits", "individual_digits": True},
        {"type": "ByteLevel", "add_prefix_space": False, "use_regex": True},
    ]
    return {
        "pre_tokenizer": {"type": "Sequence", "pretokenizers": cuts},
        "normalizer": None,
        "added_tokens": [{"id": number, "content": text, "special": True} for number, text in marks.items()],
        "model": {"type": "BPE", "vocab": {**vocabulary, PAIR: 256}, "merges": [" ".join(PAIR)]},
    }


def some_text(rng: random.Random, length: int) -> str:
    """Small letters and digits, and the pair now and then."""
    return "".join(rng.choice([*"abcxyz 0123", PAIR]) for _ in range(length))
