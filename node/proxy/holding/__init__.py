"""Make the output of a service that fails over wait until a standby has the writes before it.

Any byte from an app may tell a client that something is saved, whatever the method or the status. So the rule is: read
it from the app, then get a confirmation, and only then send it. A confirmation never covers what is read later, unless
that had already arrived when it was asked for. The one exception is a response that the app lets caches repeat without
asking it (`cacheability`).

`confirmations` is the way to a confirmation for both paths. The responses under one hold share them in a
`confirmation_queue`. While nothing is written, a permit confirms a whole batch of the reactor at once
(`node.app_data.replication.permits`). The fast path then releases each `held_response`. The slow path uses
`node.proxy.output_hold`, and `held_output` for streams.

The hold of a read says so. An owner confirms it at once if the cluster has recorded that no standby is left
(`consensus.failover`). The proxy never decides that itself, because its table may be outdated.
"""
