"""Tests without sockets or real time. The directories mirror the packages."""
