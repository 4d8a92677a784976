"""What a cluster costs as it grows: real daemons and real gossip, with a runtime that starts nothing."""
