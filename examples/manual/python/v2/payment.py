import hmac
import json
import os
import urllib.request
from dataclasses import dataclass
from datetime import timedelta

import afdg


def post(path: str, body: dict[str, object], idempotency_key: str) -> None:
    """Makes a request to the provider. Raises an exception unless it succeeds."""
    headers = {"Content-Type": "application/json", "Idempotency-Key": idempotency_key}
    request = urllib.request.Request(os.environ["PROVIDER_URL"] + path, json.dumps(body).encode(), headers)
    urllib.request.urlopen(request, timeout=10).close()


@dataclass
class Status:
    state: str
    cents: int
    currency: str = "EUR"


@afdg.agent("payment.v1.Order", release_while_waiting=True, version=2)
class Order(afdg.Agent):
    status = afdg.Value(Status, default=Status("new", 0))
    paid = afdg.NamedPromise(str)
    seen = afdg.Value(bool, key="seen/*")  # One entity for each payment.

    @afdg.method
    async def pay(self, cents: int) -> Status:
        """The workflow: asks for the payment, and waits an hour for it."""
        if cents < 1 or (await self.status.get()).state != "new":
            raise afdg.Refused("NOT_PAYABLE", "the order exists, or has no amount", final=True)
        charge = {"order": self.ctx.key, "cents": cents}
        try:
            await self.ctx.run("charge", lambda key: post("/charges", charge, key), attempts=5)
        except afdg.Refused:
            state = "failed"
        else:
            self.status.set(Status("waiting", cents))
            await self.paid.wait(timedelta(hours=1))
            # `confirm` may also have run just after the timeout.
            state = "paid" if await self.paid.peek() is not None else "expired"
        self.status.set(Status(state, cents))
        return Status(state, cents)

    @afdg.method
    async def confirm(self, payment: str) -> None:
        """Ends the wait, or refunds a payment for which nobody waits."""
        if await self.seen.at(payment).get():
            return
        self.seen.at(payment).set(True)
        if (await self.status.get()).state != "waiting" or not await self.paid.complete(payment):
            self.ctx.send(Order.at(self.ctx.key).refund(payment))

    @afdg.method
    async def refund(self, payment: str) -> None:
        await self.ctx.run("refund", lambda key: post("/refunds", {"payment": payment}, key))

    @afdg.method(read_only=True)
    async def get(self) -> Status:
        return await self.status.get()


@afdg.agent("payment.v1.Webhook")
class Webhook(afdg.Agent):
    @afdg.method(http=afdg.Http(headers=["x-signature"], id_field="payment"))
    async def receive(self, request: afdg.HttpRequest) -> afdg.HttpResponse:
        digest = hmac.new(os.environ["WEBHOOK_SECRET"].encode(), request.body, "sha256").hexdigest()
        if not hmac.compare_digest(request.headers.get("x-signature", "").encode(), digest.encode()):
            raise afdg.Refused("BAD_SIGNATURE", "the signature is wrong", code=afdg.Code.PERMISSION_DENIED)
        event = json.loads(request.body)
        self.ctx.send(Order.at(event["order"]).confirm(event["payment"]))
        return afdg.HttpResponse()
