"""A log store on a disk of a chosen size, and a log file as Docker writes it."""

import json
from datetime import UTC, datetime
from itertools import batched

from msgspec.structs import replace

from node.api.query_param_types import LogsQuery
from node.runtime.docker.streams.log_files import DockerLogFiles
from node.runtime.log_files import Lines
from node.workloads.log_archive import missing_periods
from node.workloads.log_archive.blocks import Batch, Cursor, pack
from node.workloads.log_archive.file_tail import FileTail
from node.workloads.log_archive.line_pattern import LinePattern
from node.workloads.log_archive.search import Search
from node.workloads.log_archive.segments import Origin
from node.workloads.log_archive.store import LogStore
from node.workloads.long_lines import join_pieces
from orca.config import _LogsSection
from orca.model.spec.service import RuntimeKind

START_MS = 1_800_000_000_000
MIB = 2**20


def origin(service="shop/web", allocation="aaaa"):
    return Origin(service, allocation, 0, 1, RuntimeKind.DOCKER)


class Archive:
    def __init__(self, path, **config):
        self.directory, self.config = path / "archive", _LogsSection(**config)
        self.now_ms, self.total_bytes, self.others_bytes = START_MS, 1000 * MIB, 0
        self.files = DockerLogFiles(path / "c-json.log", 3)
        self.tail = FileTail(self.files)
        self.restart()

    def restart(self):
        self.tail.close()
        self.store = LogStore(self.directory, self.config, lambda: self.now_ms)
        self.store._disk = lambda: (max(0, self.total_bytes - self.others_bytes - self.used_bytes()), self.total_bytes)
        self.store.load(is_new_node=True)

    def used_bytes(self):
        return sum(one.stat().st_size for one in self.directory.glob("*"))

    def add(self, texts, of=None, *, is_closed=False):
        self.now_ms += 1
        lines = Lines([self.now_ms] * len(texts), bytes(len(texts)), list(texts))
        batch = Batch(Cursor(self.now_ms, len(texts), is_closed=is_closed), lines)
        self.store.append(of or origin(), pack(batch, {}, self.now_ms))

    def print(self, *texts, after_ms=1, end="\n", stream="stdout"):
        self.now_ms += after_ms
        time = f"{datetime.fromtimestamp(self.now_ms / 1000, UTC):%Y-%m-%dT%H:%M:%S.%f}".rstrip("0").rstrip(".")
        with self.files.path.open("a") as file:
            for text in texts:
                for piece in map("".join, batched(f"{text}{end}", 16 * 1024, strict=False)):
                    file.write(json.dumps({"log": piece, "stream": stream, "time": f"{time}Z"}) + "\n")

    def rotate(self):
        for number, path in reversed(list(enumerate(self.files.paths()[:2]))):
            path.replace(f"{self.files.path}.{number + 1}")
        self.files.path.touch()

    def copy(self, **options):
        cursor = self.store.cursor("aaaa") or Cursor()
        while (batch := self.tail.read(cursor, self.now_ms, **options)).cursor != cursor:
            lines, _ = join_pieces(batch.lines, {})
            self.store.append(origin(), pack(replace(batch, lines=lines), {}, self.now_ms))
            cursor = batch.cursor

    def search(self, **parameters):
        """Return the matching texts, and the notices as one text."""
        query = LogsQuery(**parameters)
        search = Search(self.store, query, query.grep and LinePattern(query.grep))
        logs = self.store.logs(lambda one: query.service in {None, one.owner})
        texts = [one.text for _, one in search.steps(logs) if one is not None]
        limits = missing_periods.describe_limits("n1", search, lambda one: query.service in {None, one}, self.now_ms)
        return texts, "\n".join([*missing_periods.describe_gaps("n1", search.gaps), *limits])
