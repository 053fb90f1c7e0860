"""The parts of check_streams.py."""
