"""Service addresses and DNS as containers see them. The files share one cluster of two hosts."""
