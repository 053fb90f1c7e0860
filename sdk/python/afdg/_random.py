"""The random numbers of a turn, which are the same as in Rust."""

import itertools
import struct
from collections.abc import Iterator

_MASK = 2**64 - 1
_BLOCK = struct.Struct(">16Q")


def numbers_of(seed: bytes) -> Iterator[int]:
    """Returns the numbers of 64 bits that follow from a seed. A seed of 8 bytes has no secret."""
    return _split_mix(int.from_bytes(seed)) if len(seed) == 8 else _shake(seed)


def _shake(seed: bytes) -> Iterator[int]:
    # It loads OpenSSL, which most workers don't need.
    from hashlib import shake_256

    for position in itertools.count():
        yield from _BLOCK.unpack(shake_256(seed + position.to_bytes(8)).digest(_BLOCK.size))


def _split_mix(state: int) -> Iterator[int]:
    while True:
        state = (state + 0x9E3779B97F4A7C15) & _MASK
        mixed = ((state ^ (state >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
        mixed = ((mixed ^ (mixed >> 27)) * 0x94D049BB133111EB) & _MASK
        yield mixed ^ (mixed >> 31)
