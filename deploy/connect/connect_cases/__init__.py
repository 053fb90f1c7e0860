"""The worked cases of docs/topics/connect.md, and their servers. The end-to-end tests use the same code.

Needs only Python's standard library. All servers listen on loopback, and end with this process.
"""

from pathlib import Path

CONFIGS = Path(__file__).resolve().parents[1]


class Failure(Exception):
    """An error whose message tells the user what has failed."""
