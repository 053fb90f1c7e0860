"""The frames between a worker and its node."""

import os
import threading
from typing import Any

import msgspec

_READ_BYTES = 64 * 1024
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder().decode


class Link:
    """Only the thread of the handlers receives and queues. Any thread may send."""

    def __init__(self, input: int, output: int) -> None:
        self._input = input
        self._output: int | None = output
        self._received = bytearray()
        self._queued: list[bytes] = []
        # Re-entrant, because a finalizer may log while its thread holds the lock.
        self._lock = threading.RLock()

    def receive(self) -> list[list[Any]] | None:
        """Waits for the messages of the next frame. Returns `None` once the node has closed the link."""
        received = self._received
        while len(received) < (end := 4 + int.from_bytes(received[:4])):
            try:
                chunk = os.read(self._input, _READ_BYTES)
            except ConnectionError:
                return None
            if not chunk:
                return None
            received += chunk
        messages: list[list[Any]] = _decode(received[4:end])
        del received[:end]
        return messages

    def queue(self, message: list[Any]) -> None:
        """Adds a message to the next frame. It is encoded now, so that a bad one affects no other."""
        self._queued.append(_encode(message))

    def flush(self) -> None:
        if self._queued:
            messages, self._queued = self._queued, []
            self._write(messages)

    def send(self, message: list[Any]) -> None:
        """Writes a message at once, ahead of the queued ones."""
        self._write([_encode(message)])

    def detach(self) -> None:
        """Ignores further messages, so that the owner can close the descriptors."""
        with self._lock:
            self._output = None

    def _write(self, messages: list[bytes]) -> None:
        body = b"".join(messages)
        # The length of the frame, and the head of an `array 32`.
        frame = memoryview((len(body) + 5).to_bytes(4) + b"\xdd" + len(messages).to_bytes(4) + body)
        with self._lock:
            try:
                while frame and self._output is not None:
                    frame = frame[os.write(self._output, frame) :]
            except ConnectionError:
                # `receive` reports the closed link.
                self._output = None
