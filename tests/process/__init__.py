"""Tests in real time: components with real sockets, disks and engines, and whole daemons on this machine."""
