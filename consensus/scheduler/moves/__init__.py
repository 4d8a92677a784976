"""Move allocations and volumes that already have a node: rebalancing, repair, preemption and drains."""
