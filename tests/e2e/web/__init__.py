"""The parts of check_web.py."""
