"""List and download the files of a model on the hub. An interrupted download resumes."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from orca.errors import InvalidRequestError, NotAvailableError, NotFoundError


class Listing(NamedTuple):
    """The size of each file of a repository at `commit`."""

    repository: str
    commit: str
    sizes: Mapping[str, int]


def list_files(repository: str, revision: str) -> Listing:
    """Return the files of a revision. Raises OrcaError."""
    with _short_errors(repository, revision):
        from huggingface_hub import HfApi, RepoFile

        api = HfApi()
        commit = api.model_info(repository, revision=revision).sha or revision
        entries = api.list_repo_tree(repository, revision=commit, recursive=True)
        return Listing(repository, commit, {entry.path: entry.size for entry in entries if isinstance(entry, RepoFile)})


def download_file(listing: Listing, name: str, target: Path) -> None:
    """Add to `target` what it still lacks of the file `name`. Raises OrcaError, or OSError if it cannot be created."""
    size = listing.sizes[name]
    with target.open("ab") as file, _short_errors(listing.repository, listing.commit):
        from huggingface_hub import hf_hub_url
        from huggingface_hub.file_download import http_get
        from huggingface_hub.utils import build_hf_headers, disable_progress_bars

        disable_progress_bars()
        url = hf_hub_url(listing.repository, name, revision=listing.commit)
        # The client's `hf_hub_download` would start again each time, and its parallel transfers write in bursts.
        http_get(url, file, resume_size=file.tell(), expected_size=size, headers=build_hf_headers())


@contextmanager
def _short_errors(repository: str, revision: str) -> Iterator[None]:
    """Convert the client's errors to OrcaErrors of one line."""
    try:
        from huggingface_hub import errors
    except ImportError as error:
        raise NotAvailableError(f"cannot load the model hub client: {error}") from error

    try:
        yield
    except errors.HFValidationError as error:
        raise InvalidRequestError(f"invalid repository {repository!r}: expected OWNER/NAME") from error
    except (errors.RepositoryNotFoundError, errors.RevisionNotFoundError) as error:
        raise NotFoundError(f"the hub has no public repository {repository} at {revision}") from error
    except (OSError, errors.HTTPError) as error:
        reason = str(error).strip().partition("\n")[0]
        raise NotAvailableError(f"cannot download {repository}: {reason}") from error
