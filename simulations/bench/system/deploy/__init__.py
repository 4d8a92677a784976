"""Compare Orca's deploys and recovery with Docker Swarm, Docker Compose and the bare engines, on three hosts."""
