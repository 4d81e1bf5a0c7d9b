"""A bench whose gateway is a real Debian in QEMU, for `make real-gateway`."""
