"""The messages about a bind's tracked files and a container's own files, which `python -m tests.recorded` records."""

from node.app_data.volumes.sent_files.messages import FileList, ReviewRequest, ReviewResponse
from node.workloads.own_files import transfer
from node.workloads.own_files.policy import SavedLayer
from orca.model.replicas.allocation import Allocation
from orca.model.sources.sent_files import Manifest, SentFile, encode_manifest

AT_MS = 1_700_000_000_000


def tracked_file_messages():
    """Yield the kind, name and value of a deploy's question about a directory, and of the response."""
    manifest = Manifest(files={b"app.py": SentFile(b"h" * 32, 0o644)}, released=(b"notes.txt",), is_from_git=True)
    request = ReviewRequest(project="wiki", place="/srv/wiki", manifests=(("src", encode_manifest(manifest)),))
    yield "files_review_request", "review", request

    response = ReviewResponse(changed_at_ms=AT_MS, updated=FileList.of([b"app.py"]), conflicts=FileList.of([b"app.db"]))
    yield "files_review_response", "review", response


def own_file_messages():
    """Yield the requests with which a replica gets the files of its predecessor on another node, and an offer."""
    container = {"service": "shop/web", "slot": 0, "revision": 1, "template": "t1"}
    predecessor = Allocation(id="aaaaaaaaaaaa", node="n-1", created_at_ms=AT_MS, **container)
    successor = Allocation(id="bbbbbbbbbbbb", node="n-2", created_at_ms=AT_MS + 60_000, **container)
    saved = SavedLayer(replica=predecessor, left_at_ms=AT_MS + 61_000, has_data=True)

    yield "own_files_request", "ask", transfer._Ask(successor)
    yield "own_files_request", "fetch", transfer._Fetch(saved)
    yield "own_files_request", "collect", transfer._Collect(saved)
    yield "own_files_offer", "parcel", transfer.Offer(layer=saved, is_pending=True)
