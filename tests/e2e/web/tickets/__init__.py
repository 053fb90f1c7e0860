"""The parts of check_tickets.py."""
