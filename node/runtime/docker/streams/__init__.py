"""The standard streams of containers: exec, attach and logs."""
