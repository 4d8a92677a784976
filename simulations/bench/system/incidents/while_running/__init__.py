"""Incidents in which every process keeps running. With `held_out`, they measure accounts, so do not tune on them."""
