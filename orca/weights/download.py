"""Fetch a model from the hub or import it from a local directory."""

import fcntl
import fnmatch
import glob
import hashlib
import math
import os
import re
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import msgspec

from orca.errors import InvalidRequestError, NotAvailableError, NotFoundError
from orca.host.atomic_files import replacing
from orca.model.units import format_bytes
from orca.weights.chat_template import TEMPLATE, TOKENIZER_CONFIG
from orca.weights.download_progress import reporting_progress
from orca.weights.gguf_conversion import CONFIG, TENSORS, TOKENIZER, convert
from orca.weights.hub import download_file, list_files
from orca.weights.memory import needed_bytes
from orca.weights.model_paths import ENDING

_COMMIT: Final = re.compile("[0-9a-f]{40}")
_PREFERRED: Final = ("q4_k_m", "q4_0", "q8_0")
_PART: Final = "-of-"
"""Marks the names of split GGUF files."""
_PUBLISHED_FILES: Final = (CONFIG, TOKENIZER, TOKENIZER_CONFIG, TEMPLATE, TENSORS)
type _Report = Callable[[str], None]
type _Test = Callable[[Path], None] | None
"""Raises an OrcaError if the model in a file does not work."""


class Source(msgspec.Struct, frozen=True, kw_only=True):
    """A hub repository. `file` selects a GGUF file; `digests` are the required SHA-256 hashes by file name.

    `ready` is a published GGUF file of the same model, which saves downloading and converting the full weights.
    """

    repository: str
    revision: str = "main"
    file: str = ""
    digests: Mapping[str, str] = {}
    ready: Source | None = None


def _published(repository: str, file: str, digest: str) -> Source:
    return Source(repository=repository, file=file, digests={file: digest})


LARGE: Final = Source(
    repository="HuggingFaceTB/SmolLM3-3B",
    revision="main",  # the digests pin its files; mirrors may have other commit IDs
    digests={
        CONFIG: "c72b1031274ff4626e434d0019e88e95a767460135db9ee492eb80652b786af1",
        TOKENIZER: "7b6a500b662a34eb3f0374db856ba4ad7de4c81040571d78dc0d357238930005",
        TEMPLATE: "a67c8ce5792ac7cabbdd2c00d55bcea8e5f634408502ac27473e5a02366cab39",
        "model-00001-of-00002.safetensors": "e5eed4113a925264c33e3cdf76cd9f547c06a207ef2270914a7274a2bf685ffd",
        "model-00002-of-00002.safetensors": "6c3ad90646457295723e4da5ee8afac47006e20407b122df5174693dd8d68a43",
    },
    ready=_published(
        "ggml-org/SmolLM3-3B-GGUF",
        "SmolLM3-Q4_K_M.gguf",
        "8334b850b7bd46238c16b0c550df2138f0889bf433809008cc17a8b05761863e",
    ),
)
DEFAULT: Final = Source(
    repository="HuggingFaceTB/SmolLM2-1.7B-Instruct",
    revision="31b70e2e869a7173562077fd711b654946d38674",
    digests={
        CONFIG: "994f50b16abb4ae00880baefe03c10260b5bd608d2bf586f7056ca05a534feea",
        TOKENIZER: "9ca9acddb6525a194ec8ac7a87f24fbba7232a9a15ffa1af0c1224fcd888e47c",
        TOKENIZER_CONFIG: "4ec77d44f62efeb38d7e044a1db318f6a939438425312dfa333b8382dbad98df",
        "model.safetensors": "f55217be716b6a997b97b9d8d7eb6fad02e00858f5010ec24f64603c3a98a0e8",
    },
    ready=_published(
        "HuggingFaceTB/SmolLM2-1.7B-Instruct-GGUF",
        "smollm2-1.7b-instruct-q4_k_m.gguf",
        "decd2598bc2c8ed08c19adc3c8fdd461ee19ed5708679d1c54ef54a5a30d4f33",
    ),
)
"""For a host that has no room for `LARGE`. All three are licensed under Apache 2.0."""
SMALL: Final = Source(
    repository="HuggingFaceTB/SmolLM2-360M-Instruct",
    revision="a10cc1512eabd3dde888204e902eca88bddb4951",
    digests={
        CONFIG: "224f72354f10d617a359cc82ad15a3c96e866b9b2ffadb81997eeea9e88e22ee",
        TOKENIZER: "9ca9acddb6525a194ec8ac7a87f24fbba7232a9a15ffa1af0c1224fcd888e47c",
        TOKENIZER_CONFIG: "4ec77d44f62efeb38d7e044a1db318f6a939438425312dfa333b8382dbad98df",
        "model.safetensors": "e6bffe7435d7ddc10fd3b9a9efd429dafbacb1cb17015fb5562664e7532bf86e",
    },
    ready=_published(
        "HuggingFaceTB/SmolLM2-360M-Instruct-GGUF",
        "smollm2-360m-instruct-q8_0.gguf",
        "48ab3034d0dd401fbc721eb1df3217902fee7dab9078992d66431f09b7750201",
    ),
)
_FILE_BYTES: Final = ((LARGE, 1_916_000_000), (DEFAULT, 1_056_000_000), (SMALL, 387_000_000))
"""The larger of the ready and the converted file."""


def default_source(memory_bytes_max: int) -> Source:
    """Return the best built-in model that fits the limit. Raises InvalidRequestError if none does."""
    for source, size in _FILE_BYTES:
        if needed_bytes(size) <= memory_bytes_max:
            return source
    raise _too_large(SMALL.repository, _FILE_BYTES[-1][1], memory_bytes_max)


def named_source(name: str, file: str = "") -> Source:
    """Return the source for `REPOSITORY[@REVISION]`. The bare name of a built-in model means its verified revision."""
    repository, _, revision = name.partition("@")
    built_in = (one for one, _ in _FILE_BYTES if one.repository == name and not file)
    return next(built_in, Source(repository=repository, revision=revision or "main", file=file))


def describe_download(source: Source) -> str:
    """Name a model, with the size and duration of its download if it is a built-in one."""
    for built_in, size in _FILE_BYTES:
        if source == built_in:
            minutes = math.ceil(size * 8 / 100e6 / 60)
            return (
                f"{source.repository} ({format_bytes(size)}, about {minutes} min at 100 Mbit/s; "
                f"it needs {format_bytes(needed_bytes(size))} of memory while it runs)"
            )
    return source.repository


def _too_large(name: str, size: int, memory_bytes_max: float) -> InvalidRequestError:
    return InvalidRequestError(
        f"{name} needs {format_bytes(needed_bytes(size))} of memory, but a node allows its model "
        f"{format_bytes(int(memory_bytes_max))}",
        hint="The limit is half of the host's memory. Raise [ai] memory_bytes_max and pass that file with --config.",
    )


def _activate(model: Path, memory_bytes_max: float, test: _Test) -> Path:
    """Make `model` the newest and thereby active one. One that does not fit or fails `test` is kept, as the oldest."""
    # This comes first, so that nodes do not switch to the model during its test, or if the test is interrupted.
    os.utime(model, (0, 0))
    size = model.stat().st_size
    if needed_bytes(size) > memory_bytes_max:
        raise _too_large(model.stem, size, memory_bytes_max)
    if test is not None:
        test(model)
    model.touch()
    return model


def get_model(
    source: Source,
    folder: Path,
    report: _Report,
    memory_bytes_max: float = math.inf,
    *,
    test: _Test = None,
) -> Path:
    """Download the model into `folder` if needed, make it the active model, and return its path.

    `report` gets the progress. If the source's ready file cannot be fetched, the full weights are converted.
    An interrupted download resumes. Raises NotAvailableError, NotFoundError, InvalidRequestError (also for a model
    that needs more than `memory_bytes_max`), or OSError if `folder` is not writable. The model becomes active only
    if it passes `test`.
    """
    folder.mkdir(parents=True, exist_ok=True)
    with _locked(folder):
        model = _installed(source, folder)
        if model is None and source.ready is not None:
            try:
                model = _download(source.ready, folder, report)
            except (NotAvailableError, NotFoundError, InvalidRequestError) as error:
                report(f"{error.message}; the full weights will be converted instead")
                model = _download(source, folder, report)
                for unfinished in folder.glob(f".{glob.escape(Path(source.ready.file).stem)}-*"):
                    shutil.rmtree(unfinished)
        return _activate(model or _download(source, folder, report), memory_bytes_max, test)


def _installed(source: Source, folder: Path) -> Path | None:
    """Return the file of an earlier download that the source pins, without asking the hub."""
    patterns = [] if source.ready is None else [_pattern(Path(source.ready.file).stem)]
    name = source.repository.rpartition("/")[2]
    if not source.file and _COMMIT.fullmatch(source.revision):
        patterns.append(glob.escape(_place(folder, name, source.revision).name))
    elif source.ready is not None:
        patterns.append(_pattern(name))
    return next((file for pattern in patterns for file in sorted(folder.glob(pattern))), None)


def _pattern(name: str) -> str:
    """Match the file of any revision of a model."""
    return f"{glob.escape(name)}-{'[0-9a-f]' * 8}{ENDING}"


def _download(source: Source, folder: Path, report: _Report) -> Path:
    listing = list_files(source.repository, source.revision)
    wanted = choose_files(source, list(listing.sizes))
    is_ready = wanted[0].endswith(ENDING)
    name = Path(wanted[0]).stem if is_ready else source.repository.rpartition("/")[2]
    target = _place(folder, name, listing.commit)
    if target.is_file():
        return target

    # Its name has the commit, so a later attempt continues only the same files.
    scratch = folder / f".{target.stem}"
    scratch.mkdir(exist_ok=True)
    files = {path: scratch / Path(path).name for path in wanted}
    report(f"downloading {source.repository}")
    with reporting_progress(list(files.values()), sum(listing.sizes[path] for path in wanted), report):
        for path, file in files.items():
            download_file(listing, path, file)
    _check(scratch, source.digests)

    if is_ready:
        files[wanted[0]].replace(target)
    else:
        report("converting the weights, which takes a few minutes")
        _convert_atomically(scratch, target, source.repository)
    shutil.rmtree(scratch)
    return target


def import_folder(given: Path, folder: Path, memory_bytes_max: float = math.inf, *, test: _Test = None) -> Path:
    """Like `get_model`, but convert the already downloaded model in `given`."""
    if not (given / CONFIG).is_file():
        raise NotFoundError(f"{given} is not a model directory: {CONFIG} is missing")
    folder.mkdir(parents=True, exist_ok=True)
    with _locked(folder):
        target = folder / f"{given.absolute().name}{ENDING}"
        candidate = _candidate_path(target)
        _convert_atomically(given, candidate, given.absolute().name)
        _activate(candidate, memory_bytes_max, test)
        return candidate.replace(target)


def check_gguf(given: Path) -> None:
    """Raise InvalidRequestError unless `given` is a GGUF file, or OSError if it is unreadable."""
    with given.open("rb") as file:
        if given.suffix != ENDING or file.read(4) != b"GGUF":
            raise InvalidRequestError(f"{given} is not a GGUF file", hint=f"give a {ENDING} file or a model's folder")


def import_file(given: Path, folder: Path, memory_bytes_max: float = math.inf, *, test: _Test = None) -> Path:
    """Like `get_model`, but copy the GGUF file `given` unless it is already in `folder`."""
    check_gguf(given)
    folder.mkdir(parents=True, exist_ok=True)
    with _locked(folder):
        target = folder / given.name
        if target.exists() and target.samefile(given):
            return _activate(target, memory_bytes_max, test)
        candidate = _candidate_path(target)
        with replacing(candidate, target.with_suffix(".part")) as part:
            shutil.copyfile(given, part)
        _activate(candidate, memory_bytes_max, test)
        return candidate.replace(target)


def _candidate_path(target: Path) -> Path:
    """Return where to write a model until it is accepted, so that it does not overwrite one that works."""
    return target.with_suffix(f".candidate{ENDING}") if target.exists() else target


def _convert_atomically(folder: Path, target: Path, name: str) -> None:
    """Convert the model and create `target` atomically."""
    with replacing(target, target.with_suffix(".part")) as part:
        convert(folder, part, name)


def _place(folder: Path, name: str, revision: str) -> Path:
    return folder / f"{name}-{revision[:8]}{ENDING}"


def choose_files(source: Source, names: Sequence[str]) -> Sequence[str]:
    """Select one GGUF file from `names`, with 4 bits if possible, or else the files needed for conversion."""
    ready = [one for one in names if one.endswith(ENDING) and _PART not in one]
    if source.file:
        if source.file not in ready:
            raise NotFoundError(
                f"{source.repository} has no file {source.file}; available: {', '.join(ready) or 'none'}"
            )
        return [source.file]
    if ready:
        by_kind = ([one for one in ready if kind in one.lower()] for kind in _PREFERRED)
        fit = next((files for files in by_kind if len(files) == 1), ready)
        if len(fit) > 1:
            raise InvalidRequestError(f"{source.repository} has several GGUF files; choose one of: {', '.join(fit)}")
        return fit
    if not {CONFIG, TOKENIZER} < set(names):
        raise InvalidRequestError(f"{source.repository} has neither a GGUF file nor the files needed to convert one")
    return [name for pattern in _PUBLISHED_FILES for name in fnmatch.filter(names, pattern) if "/" not in name]


def _check(folder: Path, digests: Mapping[str, str]) -> None:
    for name, expected in digests.items():
        with (folder / name).open("rb") as file:
            found = hashlib.file_digest(file, "sha256").hexdigest()
        if found != expected:
            (folder / name).unlink()
            raise InvalidRequestError(f"checksum mismatch for {name}: its SHA-256 is {found}, expected {expected}")


@contextmanager
def _locked(folder: Path) -> Iterator[None]:
    """Lock `folder` against concurrent downloads."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)
