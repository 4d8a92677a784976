"""The one check of a host, which `orca doctor`, `orca init` and `orca nodes add` all show.

It tries what it can, and changes nothing. `web_ports` finds out who has ports 80 and 443 and whether the host's
firewall closes them, and `engine` starts a container and reads what Docker cannot enforce. `driver` combines them into
the host's part of the node's doctor report. A provider's firewall shows only from outside, so the client completes the
check in `orca.commands.host_check`.

Every fix must be safe to obey on this host. It never enables a firewall, or stops a program without saying so.
"""
