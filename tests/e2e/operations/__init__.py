"""Backups, upgrades, monitoring, disk space, repairs and shifts."""
