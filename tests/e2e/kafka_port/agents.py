"""Calls of the example agents with a stock gRPC client."""

import collections
import concurrent.futures
import time

import grpc

from support.waiting import SECONDS_MAX
from support.wire import field

CALLERS = 32
FINAL_CODES = ["ALREADY_EXISTS", "FAILED_PRECONDITION", "INVALID_ARGUMENT", "NOT_FOUND"]


def encode(fields):
    """Encodes a protobuf message. `fields` has natural numbers, short texts or messages by field number."""
    encoded = b""
    for number, value in fields.items():
        if isinstance(value, int):
            *low, high = (value >> shift & 0x7F for shift in range(0, value.bit_length() or 1, 7))
            encoded += bytes([number << 3, *(byte | 0x80 for byte in low), high])
        else:
            encoded += field(number, encode(value) if isinstance(value, dict) else value.encode())
    return encoded


def call_all(address, method, requests):
    """Yields the responses in order, while further calls are in flight. Each call takes effect once."""
    options = [("grpc.initial_reconnect_backoff_ms", 200), ("grpc.max_reconnect_backoff_ms", 500)]
    threads = concurrent.futures.ThreadPoolExecutor(CALLERS)

    def call(number, request):
        key = [("afdg-idempotency-key", f"{method}/{number}")]
        give_up = time.monotonic() + SECONDS_MAX
        while True:
            try:
                return stub(encode(request), metadata=key, timeout=20, wait_for_ready=True)
            except grpc.RpcError as error:
                if error.code().name in FINAL_CODES or time.monotonic() > give_up:
                    raise
                time.sleep(0.1)

    with grpc.insecure_channel(address, options) as channel:
        stub = channel.unary_unary(method)
        # The window keeps the calls from running far ahead of the code that uses their responses.
        window = collections.deque()
        try:
            for number, request in enumerate(requests):
                window.append(threads.submit(call, number, request))
                if len(window) > 4 * CALLERS:
                    yield window.popleft().result()
            yield from (future.result() for future in window)
        finally:
            threads.shutdown(wait=False, cancel_futures=True)


def decode_numbers(message):
    """Returns the values of a protobuf message that has only natural numbers."""
    varints, value, shift = [], 0, 0
    for byte in message:
        value, shift = value | (byte & 0x7F) << shift, shift + 7
        if byte < 0x80:
            varints.append(value)
            value = shift = 0
    return varints[1::2]
