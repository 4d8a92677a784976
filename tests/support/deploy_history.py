"""Compare acknowledged deploys with the history that each node keeps."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass


@dataclass
class Deploy:
    """A spec that has `mark` in it was given. `revision`: as which it was acknowledged; None: nobody knows."""

    mark: str
    revision: int | None = None


def faults(deploys: Sequence[Deploy], histories: Mapping[str, Mapping[int, str]]) -> Iterator[str]:
    """What is wrong with `histories`, which have for each node what each revision changed.

    All are the same, have what was acknowledged under its number, and nothing else but, once, what is in doubt.
    """
    first = next(iter(histories))
    acknowledged = [(one.revision, one.mark) for one in deploys if one.revision is not None]
    for node, history in histories.items():
        if history != histories[first]:
            yield f"{node} has another history than {first}"
        for revision, mark in acknowledged:
            # The first revision is no change of anything, and so does not show its mark.
            if revision not in history or (revision > 1 and mark not in history[revision]):
                yield f"{node} has lost revision {revision}, {mark!r}"
        in_doubt = [one.mark for one in deploys if one.revision is None]
        for revision in sorted(history.keys() - dict(acknowledged).keys()):
            if fitting := [mark for mark in in_doubt if mark in history[revision]]:
                in_doubt.remove(fitting[0])
            else:
                yield f"{node} has revision {revision}, which nobody deployed"
