"""Calls a cart with the stock gRPC library. Usage: python client.py [HOST:PORT]"""

import sys
import uuid
from pathlib import Path

import grpc
from google.rpc.error_details_pb2 import ErrorInfo
from grpc_status import rpc_status

# Compiles the .proto on each start. Stubs that `protoc` has generated work the same way.
sys.path.insert(0, str(Path(__file__).resolve().parent / "proto"))
messages, services = grpc.protos_and_services("cart.proto")

TIMEOUT_S = 30


def reason(error):
    """Returns the machine-readable reason of an error."""
    status, info = rpc_status.from_call(error), ErrorInfo()
    if status and any(detail.Unpack(info) for detail in status.details):
        return info.reason
    return error.code().name


def shop(carts):
    # Calls with the same idempotency key take effect once, so a retry is safe.
    once = [("afdg-idempotency-key", str(uuid.uuid4()))]
    request = messages.AddRequest(customer="alice", product="pen", units=2)
    for _ in range(2):
        contents = carts.Add(request, metadata=once, timeout=TIMEOUT_S)
    print("alice has", ", ".join(f"{item.units} x {item.product}" for item in contents.items))

    try:
        carts.Add(messages.AddRequest(customer="alice", product="ink", units=0), timeout=TIMEOUT_S)
    except grpc.RpcError as error:
        print(f"0 x ink is refused with {reason(error)}: {error.details()}")


if __name__ == "__main__":
    address = sys.argv[1].removeprefix("http://") if len(sys.argv) > 1 else "127.0.0.1:7400"
    try:
        # Otherwise, gRPC uses the proxy of $http_proxy even for this machine.
        with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
            shop(services.CartStub(channel))
    except grpc.RpcError as error:
        sys.exit(f"the call to {address} failed with {reason(error)}: {error.details()}")
