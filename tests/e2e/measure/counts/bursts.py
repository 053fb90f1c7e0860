"""A gRPC client that sends many unary calls with one write, so that the extension reads them together."""

import select
import socket
import struct

import hpack

from support import wire
from support.waiting import SECONDS_MAX

FRAME_HEAD_BYTES = 9
WINDOW_BYTES = 1 << 30


class Bursts:
    def __init__(self, address: str) -> None:
        self._socket = socket.create_connection(wire.host_and_port(address))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        window = wire.frame(wire.WINDOW_UPDATE, payload=struct.pack(">I", WINDOW_BYTES))
        self._socket.sendall(wire.PREFACE + wire.frame(wire.SETTINGS) + window)
        self._encoder, self._decoder = hpack.Encoder(), hpack.Decoder()
        self._next_stream, self._open, self._received = 1, 0, b""

    def close(self) -> None:
        self._socket.close()

    def send(self, path: str, requests: list[bytes]) -> None:
        headers, frames = wire.grpc_headers(path, ("grpc-timeout", "30S")), b""
        for request in requests:
            stream, self._next_stream = self._next_stream, self._next_stream + 2
            frames += wire.frame(wire.HEADERS, wire.END_HEADERS, stream, self._encoder.encode(headers))
            frames += wire.frame(wire.DATA, wire.END_STREAM, stream, wire.grpc_message(request))
        self._open += len(requests)
        self._socket.sendall(frames)

    def call(self, path: str, requests: list[bytes]) -> None:
        """Sends a burst, and waits for its responses."""
        self.send(path, requests)
        while not self.is_answered():
            assert select.select([self._socket], [], [], SECONDS_MAX)[0], "the extension does not answer"

    def is_answered(self) -> bool:
        """Reads what has arrived, without waiting. Fails if a call has failed."""
        while True:
            try:
                part = self._socket.recv(1 << 20, socket.MSG_DONTWAIT)
            except BlockingIOError:
                return self._open == 0
            assert part, "the extension has closed the connection"
            self._received += part
            self._read_frames()

    def _read_frames(self) -> None:
        while len(self._received) >= (end := FRAME_HEAD_BYTES + int.from_bytes(self._received[:3])):
            kind, flags, payload = self._received[3], self._received[4], self._received[FRAME_HEAD_BYTES:end]
            self._received = self._received[end:]
            assert kind not in [wire.RST_STREAM, wire.GOAWAY], f"the extension has ended calls: {payload!r}"
            if kind in [wire.SETTINGS, wire.PING] and not flags & wire.ACK:
                self._socket.sendall(wire.frame(kind, wire.ACK, 0, payload if kind == wire.PING else b""))
            elif kind == wire.HEADERS:
                headers = dict(self._decoder.decode(payload))
                if flags & wire.END_STREAM:
                    assert headers.get("grpc-status") == "0", f"a call has failed: {headers}"
                    self._open -= 1
