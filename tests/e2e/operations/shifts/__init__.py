"""The parts of check_shifts.py."""
