"""Install and upgrade nodes over SSH, for `orca init`, `orca nodes add` and `orca upgrade`.

Each host gets one SSH connection (`connection`). It starts as a root shell, which surveys the host and installs system
packages, and then runs the Python modules in `remote`. `join_plan`, `addresses` and `upgrade_plan` decide what to do
from what the hosts report; `cluster_setup` and `rolling_upgrade` do it. The client keeps no record of its progress, so
a command can be repeated after any failure, from any machine.
"""
