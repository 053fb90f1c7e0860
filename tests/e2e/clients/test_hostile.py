"""Sends hostile requests to a development grid. Every attack is limited in time and size.

After each attack, the server must answer a normal call on a new connection. At the end, the process must
still run, and its memory and open files must be within limits.
"""

import os
import pathlib
import time

import grpc
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from clients import (
    attacks_on_services,  # noqa: F401 - registers attacks
    attacks_on_topics,  # noqa: F401 - registers attacks
    attacks_on_transport,  # noqa: F401 - registers attacks
)
from clients.attack import ATTACKS
from support import wire
from support.waiting import wait_until

CHECK_SECONDS = 10
CALL_SECONDS = 10
RSS_GROWTH_MIB_MAX = 256
FILES_GROWTH_MAX = 50
# The agent for the calls that check the grid.
AGENT = "counter.v1.Counter/hostile-check"
CHANNEL_OPTIONS = (
    ("grpc.max_send_message_length", -1),
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_metadata_size", 4 << 20),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_retries", 0),
    ("grpc.enable_http_proxy", 0),
)


class Target:
    """A server under attack, and a normal call that checks whether it still responds."""

    def __init__(self, role, address):
        wire.host_and_port(address)
        self.role, self.address = role, address
        if role == "extension":
            self.path, self.body = "/afdg.v1.Grid/Call", wire.protobuf((1, AGENT), (2, "Get"))
            self.sound = "OK"
        else:
            # These servers refuse calls without a peer token. The refusal shows that they respond.
            self.path = "/afdg.internal.v1." + (
                "Catalog/Watch" if role == "catalog" else "RegionNode/ListAgents"
            )
            self.body, self.sound = b"", "PERMISSION_DENIED NOT_A_PEER"

    def check(self):
        """Makes a normal call on a new connection. Retries for `CHECK_SECONDS`, because the server may still
        be busy with the attack."""
        until = time.monotonic() + CHECK_SECONDS
        while True:
            answer = self.call(self.path, self.body, seconds=CHECK_SECONDS)
            if answer.startswith(self.sound):
                return
            assert time.monotonic() <= until, f"a normal call returned {answer}; expected {self.sound}"
            time.sleep(0.1)

    def call(self, path, body, metadata=(), seconds=CALL_SECONDS):
        return self.stream(path, iter([body]), metadata, seconds)

    def stream(self, path, bodies, metadata=(), seconds=CALL_SECONDS):
        """Sends `bodies` in one call, reads all responses and returns a description of the status. On the
        wire, a unary call is the same as a stream of one message."""
        with grpc.insecure_channel(self.address, options=CHANNEL_OPTIONS) as channel:
            method = channel.stream_stream(path, request_serializer=bytes, response_deserializer=bytes)
            try:
                for _ in method(bodies, metadata=metadata, timeout=seconds):
                    pass
            except grpc.RpcError as error:
                return status_in_words(error)
            return "OK"


def status_in_words(error):
    words = [error.code().name]
    try:
        status = rpc_status.from_call(error)
    except ValueError:
        return f"{words[0]} (its details have another code or message)"
    info = error_details_pb2.ErrorInfo()
    for detail in status.details if status else ():
        if detail.Unpack(info):
            words.append(info.reason)
    return " ".join(words)


class Process:
    """A server's process, with its memory and open files before the first attack."""

    def __init__(self, pid):
        self.pid = pid
        self.start_time, self.rss_at_start, self.files_at_start = self.started(), self.rss_mib(), self.files()

    def started(self):
        text = pathlib.Path(f"/proc/{self.pid}/stat").read_text()
        return text.rpartition(")")[2].split()[19]

    def rss_mib(self):
        pages = int(pathlib.Path(f"/proc/{self.pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") // (1 << 20)

    def files(self):
        return len(os.listdir(f"/proc/{self.pid}/fd"))

    def check(self):
        assert self.started() == self.start_time, "the grid has exited, and another process has its id"
        # The server closes aborted connections after a short delay.
        wait_until(
            "the files are closed",
            lambda: self.files() - self.files_at_start <= FILES_GROWTH_MAX,
            CHECK_SECONDS,
        )
        rss, files = self.rss_mib(), self.files()
        print(f"{self.rss_at_start} -> {rss} MiB, {self.files_at_start} -> {files} open files")
        assert rss - self.rss_at_start <= RSS_GROWTH_MIB_MAX


def test_the_grid_survives_hostile_requests(ready, subtests):
    targets = [
        Target("extension", ready["endpoint"].removeprefix("http://")),
        Target("catalog", ready["catalogs"][0]["address"]),
        Target("region-node", ready["nodes"][0]["address"]),
    ]
    for target in targets:
        target.check()
    process = Process(ready["pid"])
    for target in targets:
        attacks = [attack for attack in ATTACKS if target.role in attack.roles]
        assert attacks, target.role
        for attack in attacks:
            with subtests.test(attack.name, role=target.role):
                answer = attack.run(target)
                assert any(expected in answer for expected in attack.expected), (answer, attack.expected)
                target.check()
    process.check()
