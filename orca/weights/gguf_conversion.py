"""Convert a model in the transformers format to a quantized GGUF file.

Supports Llama-style models with byte-pair encoding, such as SmolLM2 and SmolLM3. Anything unrecognized is rejected,
because a wrongly converted model still runs but produces nonsense.
"""

from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np

from orca.errors import UNREADABLE, InvalidRequestError
from orca.weights.chat_template import read_chat_template
from orca.weights.tokenizer_json_reader import Tokenizer, read_tokenizer

type Array = np.ndarray[Any, np.dtype[Any]]
CONFIG: Final = "config.json"
TOKENIZER: Final = "tokenizer.json"
TENSORS: Final = "model*.safetensors"
"""One file or several numbered shards."""
_ARCHITECTURES: Final = {"LlamaForCausalLM": "llama", "SmolLM3ForCausalLM": "smollm3"}
"""Their names in llama.cpp. Both have the same tensors."""
_NO_ROPE_INTERVAL: Final = 4
"""llama.cpp omits RoPE from every fourth layer of SmolLM3, whatever the file says."""
_LAYER_TENSORS: Final = 9
_BLOCK: Final = 32
"""Number of weights that share a scale."""
FOUR_BIT_FROM_BYTES: Final = 2 << 30
"""Models with this many bytes of tensors get 4-bit weights, which halves their memory. Smaller ones need 8 bits."""
_NUMBERS: Final = {"F32": "<f4", "F16": "<f2", "BF16": "<u2"}


class _Rope(msgspec.Struct, frozen=True):
    rope_theta: float = 10_000.0
    rope_type: str = "default"


class _Config(msgspec.Struct, frozen=True, kw_only=True):
    """Model shape from `config.json`. Newer files use `rope_parameters` instead of the other `rope_…` keys."""

    architectures: tuple[str, ...]
    vocab_size: int
    hidden_size: int
    intermediate_size: int
    num_hidden_layers: int
    num_attention_heads: int
    num_key_value_heads: int | None = None
    head_dim: int | None = None
    max_position_embeddings: int
    rms_norm_eps: float
    rope_theta: float = 10_000.0
    rope_scaling: dict[str, Any] | None = None
    rope_parameters: _Rope | None = None
    no_rope_layers: tuple[int, ...] = ()
    bos_token_id: int | None = None
    eos_token_id: int | tuple[int, ...] | None = None


def convert(folder: Path, target: Path, name: str) -> None:
    """Convert the model in `folder` to `target`. Raises InvalidRequestError if it is unsupported, or OSError."""
    import gguf

    config = _read_config(folder / CONFIG)
    tokenizer = read_tokenizer(folder / TOKENIZER, config.vocab_size)
    files = sorted(folder.glob(TENSORS))
    is_four_bit = sum(one.stat().st_size for one in files) >= FOUR_BIT_FROM_BYTES
    writer: Any = gguf.GGUFWriter(target, _ARCHITECTURES[config.architectures[0]])
    try:
        writer.add_name(name)
        writer.add_file_type(gguf.LlamaFileType.MOSTLY_Q4_0 if is_four_bit else gguf.LlamaFileType.MOSTLY_Q8_0)
        _write_hyperparameters(writer, config)
        _write_tokenizer(writer, config, tokenizer)
        if template := read_chat_template(folder):
            writer.add_chat_template(template)
        count = sum(_write_tensors(writer, file, config, is_four_bit=is_four_bit) for file in files)
        if count < _LAYER_TENSORS * config.num_hidden_layers + 2:
            raise InvalidRequestError(f"{folder} has only {count} of the model's tensors: a {TENSORS} is missing")
        writer.write_header_to_file()
        writer.write_kv_data_to_file()
        writer.write_tensors_to_file()
    finally:
        writer.close()


def _read_config(file: Path) -> _Config:
    try:
        config = msgspec.json.decode(file.read_bytes(), type=_Config)
    except UNREADABLE as error:
        raise InvalidRequestError(f"{file} does not describe a Llama-style model: {error}", hint=_HINT) from error
    rope = config.rope_parameters or _Rope(config.rope_theta)
    known = tuple(one for one in config.architectures if one in _ARCHITECTURES)
    if not known:
        raise InvalidRequestError(
            f"{file} describes a {', '.join(config.architectures)}, not a {' or '.join(_ARCHITECTURES)}", hint=_HINT
        )
    if any(bool(uses) != bool(layer % _NO_ROPE_INTERVAL) for layer, uses in enumerate(config.no_rope_layers, 1)):
        raise InvalidRequestError(f"{file}: no_rope_layers must omit exactly every fourth layer", hint=_HINT)
    if config.rope_scaling is not None or rope.rope_type != "default":
        raise InvalidRequestError(f"{file}: models with RoPE scaling cannot be converted", hint=_HINT)
    return msgspec.structs.replace(config, architectures=known, rope_theta=rope.rope_theta)


_HINT: Final = "use a repository that provides this model as a GGUF file"


def _write_hyperparameters(writer: Any, config: _Config) -> None:
    """Write the model's hyperparameters."""
    import gguf

    writer.add_quantization_version(gguf.GGML_QUANT_VERSION)
    writer.add_vocab_size(config.vocab_size)
    writer.add_context_length(config.max_position_embeddings)
    writer.add_embedding_length(config.hidden_size)
    writer.add_feed_forward_length(config.intermediate_size)
    writer.add_block_count(config.num_hidden_layers)
    writer.add_head_count(config.num_attention_heads)
    writer.add_head_count_kv(_key_heads(config))
    writer.add_layer_norm_rms_eps(config.rms_norm_eps)
    writer.add_rope_freq_base(config.rope_theta)
    size = config.head_dim or config.hidden_size // config.num_attention_heads
    writer.add_rope_dimension_count(size)
    writer.add_key_length(size)
    writer.add_value_length(size)


def _write_tokenizer(writer: Any, config: _Config, tokenizer: Tokenizer) -> None:
    """Write the tokenizer."""
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre(tokenizer.split)
    writer.add_token_list(tokenizer.tokens)
    writer.add_token_types(tokenizer.kinds)
    writer.add_token_merges(tokenizer.merges)
    writer.add_add_space_prefix(False)
    writer.add_add_bos_token(False)
    ends = config.eos_token_id
    if config.bos_token_id is not None:
        writer.add_bos_token_id(config.bos_token_id)
    if ends is not None:
        writer.add_eos_token_id(ends if isinstance(ends, int) else ends[0])


def _write_tensors(writer: Any, file: Path, config: _Config, *, is_four_bit: bool) -> int:
    """Write the tensors of `file` and return their number."""
    import gguf

    names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.LLAMA, config.num_hidden_layers)
    try:
        tensors = gguf.SafetensorsLocal(file).tensors
    except (ValueError, KeyError) as error:
        raise InvalidRequestError(f"cannot read tensors from {file}: {error}") from error
    for given, tensor in tensors.items():
        values = _values(tensor)
        name = names.get_name(given, try_suffixes=(".weight",))
        if name is None:
            raise InvalidRequestError(f"{file}: {given} is not a tensor of a Llama-style model", hint=_HINT)
        if given.endswith(".q_proj.weight"):
            values = _interleaved(values, config.num_attention_heads)
        elif given.endswith(".k_proj.weight"):
            values = _interleaved(values, _key_heads(config))
        if values.ndim == 1 or values.shape[-1] % _BLOCK:
            writer.add_tensor(name, values)
        else:
            # The embeddings and the output layer lose the most from rounding.
            kinds = gguf.GGMLQuantizationType
            kind = kinds.Q4_0 if is_four_bit and name.startswith("blk.") else kinds.Q8_0
            writer.add_tensor(name, gguf.quants.quantize(values, kind), raw_dtype=kind)
    return len(tensors)


def _values(tensor: Any) -> Array:
    """Return the tensor as 32-bit floats."""
    if tensor.dtype not in _NUMBERS:
        raise InvalidRequestError(f"unsupported data type {tensor.dtype}; supported: {', '.join(_NUMBERS)}")
    found = tensor.mmap_bytes().view(_NUMBERS[tensor.dtype]).reshape(tensor.shape)
    if tensor.dtype == "BF16":  # the upper half of a 32-bit float
        found = (found.astype(np.uint32) << 16).view(np.float32)
    return np.asarray(found, dtype=np.float32)


def _interleaved(values: Array, heads: int) -> Array:
    """Reorder rows for RoPE: a pair is half a head apart in transformers, but adjacent in GGUF."""
    order = np.arange(len(values)).reshape(heads, 2, -1).transpose(0, 2, 1).ravel()
    return values[order]


def _key_heads(config: _Config) -> int:
    """Return the number of key/value heads, which attention heads may share."""
    return config.num_key_value_heads or config.num_attention_heads
