"""Deploy with `git push` to any node, or from a git host's webhook.

`/v1/git/PROJECT` accepts pushes over git's smart HTTP protocol, which `push_receiver.py` pipes through `git
receive-pack`. The pre-receive hook (`orca.cli.git_hook`, a separate process) unpacks the commit and does what `orca
deploy` does, so the user sees the deploy's progress, and a failed deploy rejects the push. A webhook is
called or polls (`webhook_listener.py`), decides whether to deploy (`webhook_deployer.py`), checks out the commit
(`remote_checkout.py`) and runs the same hook (`fetch_and_deploy.py`). It keeps no repository.

*Permissions*: the hook calls the API on a socket created for that one push, which acts as the pushing user
(`Api.serve_as`). Roles, projects, locks, quotas and auditing apply as for any other deploy.

*Repositories are only caches.* They keep the objects of recent commits, so that the next push sends only what is new.
They advertise no branch with a commit: every push is deployed, even of a commit that was deployed before (after a
rollback, or on another node), and none needs `--force`. Deleting the directory only makes the next push slower.

*Isolation*: git runs without the system's or user's configuration and hooks, nothing in a commit is executed, and a
deploy's files cannot reference paths outside it. The size, duration and number of pushes are limited.
"""
