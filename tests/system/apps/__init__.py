"""The stage `apps`: popular programs go through a power cut, a switchover, a restore, a preview and an update.

Each app is a folder in `catalog/`, and a new folder needs no other edit:

- `app.toml` has what the manual says about the app. `app.App` describes its keys.
- `image.py` has `images(version)`, which lays out a real build of the program as its official image does.
- `project/` has a Compose file with the layout and defaults that the makers suggest. `${VERSION}` is the version.
- `probe.py` has `Probe`, which writes and reads with the app's usual client. `probe.BaseProbe` describes it.
- `with_setting/` has the files of `project/` that the app's `setting` changes, if there are any.

When an app shows a fault, fix Orca or publish the bad row. Never tune the app, its Compose file or its client.
"""
