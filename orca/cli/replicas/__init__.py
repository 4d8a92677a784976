"""The commands that reach into a replica: exec, run, cp, forward and logs."""
