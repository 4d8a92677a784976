"""The part `writes` of the benchmark `takeover`: sustained held writes, in this checkout and in release 0.6.0.

Each gets a cluster of its own, one after the other (`comparison`). `rows` lists what is measured, `clients` makes the
load, and `app` runs in the containers.
"""
