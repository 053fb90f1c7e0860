"""A rule without methods covers no completions, and no internal, subscribing or HTTP methods."""

import json
from pathlib import Path

import grpc
import pytest

from support import stubs
from support.grid import Grid
from support.tokens import jwt
from workers.client import CHANNEL_OPTIONS, Client
from workers.project import Project
from workers.public import TOKEN_SECONDS, PublicGrid, reason_of

CHECKOUT, OTHER = "python.v1.Checkout", "typescript.v1.Checkout"
ORDER = f"{CHECKOUT}/ann"
DENIED = "ACCESS_DENIED"
grid_pb2, grid_pb2_grpc = stubs.load("afdg/v1/grid.proto")


def test_a_customer_cant_confirm_her_own_payment(afdg: Path, scratch: Path, as_administrator: None) -> None:
    with PublicGrid(
        Project(afdg, scratch / "project", "checkouts.py", "checkouts.ts"), OTHER
    ).running() as shop:
        shop.add_rules(
            ["jwt:ann", "call", f"{ORDER}*"],
            ["jwt:ann", "call", f"{OTHER}/ann"],
            ["jwt:provider", "call", f"{CHECKOUT}/*"],
            ["jwt:provider", "call", f"{CHECKOUT}/*", "--method=$complete", "--method=Credit"],
        )
        check_promise(shop)
        check_commands(shop.grid)
        check_ports(shop)
        assert shop.grid.json("call", ORDER, "Get", token_of("ann")) == {"value": "5"}
        for who in ["provider", "admin"]:
            shop.grid.output("call", ORDER, "Credit", '{"cents":1}', token_of(who))
        assert shop.grid.json("call", ORDER, "Get", token_of("ann")) == {"value": "7"}
        check_record(shop.grid)


def token_of(subject: str) -> str:
    return f"--token={jwt(TOKEN_SECONDS, subject)}"


def check_promise(shop: PublicGrid) -> None:
    grid, ann = shop.grid, token_of("ann")
    message = grid.json("send", ORDER, "Pay", ann)["message_id"]
    found = grid.answer(
        "agent", "describe", ORDER, token_of("provider"), until=lambda found: found["promises"]
    )
    promise = found["promises"][0]["id"]
    for look in [["agent", "describe", ORDER], ["agent", "inspect", ORDER]]:
        shown = grid.output(*look, ann, "-ojson")
        assert promise not in shown and message not in shown, shown
    grid.fails("complete", promise, "1000", ann, saying="--method '$complete'")
    assert reason_of(shop.client("ann").post(f"/promises/{promise}", json=1000)) == (403, DENIED)
    assert shop.client("provider").post(f"/promises/{promise}", json=5).is_success
    # The agent's own send reaches the internal method.
    grid.answer("call", ORDER, "Get", ann, until=lambda answer: answer.get("value") == "5")


def check_commands(grid: Grid) -> None:
    ann = token_of("ann")
    for agent, method in [
        (ORDER, "Credit"),
        (ORDER, "Refunded"),
        (ORDER, "Hook"),
        (f"{OTHER}/ann", "Credit"),
    ]:
        for command in ["call", "send"]:
            grid.fails(command, agent, method, ann, saying=f"--method '{method}'")
        tested = grid.execute("rule", "test", "jwt:ann", agent, method, "-ojson")
        assert (tested.returncode, json.loads(tested.stdout)["allowed"]) == (1, False)
    grid.output("call", f"{OTHER}/ann", "Get", ann)
    grid.fails("call", f"{ORDER}*", "Credit", ann, saying=DENIED)
    grid.fails("attach", ORDER, "Credit", "--idempotency-key=any", ann, saying=DENIED)
    assert not grid.run("rule", "test", "jwt:ann", ORDER, "$complete")
    assert grid.run("rule", "test", "jwt:ann", ORDER, "Pay")
    assert grid.run("rule", "test", "jwt:provider", ORDER, "Credit")


def check_ports(shop: PublicGrid) -> None:
    ann, address = shop.client("ann"), shop.grid.listen["extension"]
    for path in [f"/{CHECKOUT}/Credit", f"/send/{CHECKOUT}/Credit"]:
        assert reason_of(ann.post(path, json={"key": "ann", "cents": 1})) == (403, DENIED)
    assert reason_of(ann.get(f"/{CHECKOUT}/Watch?key=ann")) == (403, DENIED)
    metadata = {"authorization": ann.headers["authorization"]}
    assert Client(address, shop.project).failure(ORDER, "Credit", metadata, cents=1).reason == DENIED
    call = grid_pb2.CallRequest(agent=ORDER, method="Credit")
    with grpc.insecure_channel(address, CHANNEL_OPTIONS) as channel:
        stub, as_ann = grid_pb2_grpc.GridStub(channel), list(metadata.items())
        for response in [
            stub.CallMany(grid_pb2.CallManyRequest(calls=[call]), metadata=as_ann),
            next(stub.Pipe(iter([grid_pb2.PipeRequest(id=1, call=call)]), metadata=as_ann)),
        ]:
            assert DENIED.encode() in response.SerializeToString()


def check_record(grid: Grid) -> None:
    """A record's id can be guessed, so an attach must not get around the method's rule."""
    grid.output("topic", "publish", "refunds", "--key=ann", "--header=refund-id=r1", '{"cents":3}')
    grid.answer("call", ORDER, "Get", until=lambda answer: answer.get("value") == "10")
    # The first generation is also the subscription's id.
    [generation] = [
        one["generation"] for one in grid.lines("subscription", "list") if one["type"] == CHECKOUT
    ]
    key = f'record:{generation}:{generation}:refunds "ann" "r1"'
    request = grid_pb2.AttachRequest(agent=ORDER, idempotency_key=key)
    with grpc.insecure_channel(grid.listen["extension"], CHANNEL_OPTIONS) as channel:

        def attach(subject: str) -> str:
            metadata = [("authorization", f"Bearer {jwt(TOKEN_SECONDS, subject)}")]
            return grid_pb2_grpc.GridStub(channel).Attach(request, metadata=metadata).message_id

        assert attach("admin")
        with pytest.raises(grpc.RpcError, match="name the message's method"):
            attach("ann")
