"""The node's end of a real worker's socket."""

import collections
import os
import socket
import subprocess
import sys

from msgspec.msgpack import decode as unpack
from msgspec.msgpack import encode as pack

SECONDS_MAX = 60


class FakeNode:
    def __init__(self, file):
        self.socket, theirs = socket.socketpair()
        self.socket.settimeout(SECONDS_MAX)
        with theirs:
            command = [sys.executable, "-P", "-m", "afdg._worker", str(file)]
            self.process = subprocess.Popen(command, stdin=theirs, cwd=os.path.dirname(file))
        self._input = self.socket.makefile("rb")
        self._messages = collections.deque()

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.hang_up()

    def hang_up(self):
        """Closes the socket, and returns the worker's exit code."""
        self._input.close()
        self.socket.close()
        try:
            return self.process.wait(SECONDS_MAX)
        finally:
            self.process.kill()

    @staticmethod
    def start(run, method, request=None, *, values=()):
        return ["start", run, method, "ann", "id", 0, bytes(8), pack(request or {}), values, None, None]

    def send(self, *messages):
        frame = pack(messages)
        self.socket.sendall(len(frame).to_bytes(4) + frame)

    def receive(self):
        if not self._messages:
            self._messages += unpack(self._input.read(int.from_bytes(self._input.read(4))))
        return self._messages.popleft()
