"""Deploy, change and inspect services.

`deploys/` and `operations.py` turn requests into Raft commands, subject to `deploy_locks.py`, `quotas.py` and
`host_access_policy.py`. `queries.py` and `views.py` serve reads. `git/`, `cron/` and `autoscaling/` make changes in
response to pushes, schedules and load. `node.workloads` runs the resulting replicas.
"""
