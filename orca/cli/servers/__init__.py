"""Install, upgrade and reboot nodes over SSH, for `orca init`, `orca nodes` and `orca upgrade`.

Each host gets one SSH connection (`connection`). It starts as a root shell, which surveys the host, installs system
packages and unpacks the client's release (`release_delivery`). It then runs the Python modules in `remote`.

`join_plan`, `addresses`, `upgrade_plan` and `reboot_plan` decide what to do from what the hosts report;
`cluster_setup`, `rolling_upgrade` and `rolling_reboot` do it. The client keeps no record of its progress, so a command
can be repeated after any failure, from any machine.
"""
