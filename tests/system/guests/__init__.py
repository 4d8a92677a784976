"""Tests in QEMU guests that have their own kernel, systemd and Docker."""
