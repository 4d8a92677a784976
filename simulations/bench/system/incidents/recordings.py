"""Keep a benchmark's results on disk, so that they can be labelled and an interrupted run can resume."""

import json


def load_recordings(directory, names):
    """Return those of the named recordings that `directory` has. It may be None."""
    if directory is None:
        return {}
    paths = {name: directory / f"{name}.json" for name in names}
    return {name: json.loads(path.read_text()) for name, path in paths.items() if path.exists()}


def save_recording(directory, name, recording):
    if directory is None:
        return
    directory.mkdir(parents=True, exist_ok=True)
    partial = directory / f"{name}.partial"
    partial.write_text(json.dumps(recording, indent=1))
    partial.rename(directory / f"{name}.json")
