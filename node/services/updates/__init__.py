"""Updates: releases that are rehearsed on real data, and undone with that data if they fail.

A deploy that asks for a rehearsal only stores its release (`beginning`), unless there are `obstacles`. The leader then
takes one update at a time through these phases:

1. *Control*: a preview runs the present release on a copy of the data (`rehearsal`), and restarts it once. What the
   checks then find there is the baseline. A project that does not work in isolation cannot be rehearsed.
2. *Rehearsing*: the preview is stopped and gets the new release. Its findings must match the baseline (`comparison`,
   `lost_rows`). A failure is not the release's fault if one of Orca's `limits` explains it.
3. *Preparing*: the preview is deleted, and the nodes fetch the images. Until here, production has not been touched.
4. *Shutting*: every ingress confirms that it makes the project's clients wait.
5. *Keeping*: the services stop, and a snapshot keeps their data.
6. *Applying*: the new release starts, and is checked as in the rehearsal. If it passes, clients are let in.
7. Otherwise *undoing* puts the snapshot back, and *returning* waits for the earlier release.

A project without data skips steps 4 and 5, and has an ordinary rollout.

`policy` decides on the next step from the state alone, and `driver` performs it. Every step can be repeated, so a new
leader just goes on. The rules that keep acknowledged writes safe are in `consensus.state.handlers.updates.phases`.
"""
