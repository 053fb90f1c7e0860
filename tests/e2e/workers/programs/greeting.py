"""A module that greeter.py imports."""

GREETING = "Hello"
