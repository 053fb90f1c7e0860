"""A shop that takes the webhooks of Stripe, GitHub and Slack without another server in front of it."""

import hashlib
import hmac
import json
import os
from dataclasses import dataclass
from typing import Any
from urllib.parse import parse_qsl

import afdg

# Stripe and Slack sign the time, so that nobody can use a recorded request much later.
SIGNATURE_AGE_SECONDS_MAX = 300
FORM = "application/x-www-form-urlencoded"


@dataclass
class Totals:
    paid_cents: int = 0
    refunded_cents: int = 0


@dataclass
class Issue:
    state: str = ""
    updated_at: str = ""


@afdg.agent("shop.v1.Shop")
class Shop(afdg.Agent):
    """One shop, whose key is the last part of its webhooks' URLs."""

    totals = afdg.Value(Totals, default=Totals())
    issues = afdg.Value(Issue, default=Issue(), key="issue/*")
    mentions = afdg.List(str)

    @afdg.method(http=afdg.Http(headers=["stripe-signature"], id_field="id"))
    async def stripe(self, request: afdg.HttpRequest) -> afdg.HttpResponse:
        """Passes payments and refunds on to the agent of their payment."""
        parts = [
            part.strip().partition("=") for part in request.headers.get("stripe-signature", "").split(",")
        ]
        time = next((value for name, _, value in parts if name == "t"), "")
        # There are two signatures while the secret is being replaced.
        signatures = [value for name, _, value in parts if name == "v1"]
        verify("STRIPE_SECRET", f"{time}.".encode() + request.body, signatures)
        verify_time(request, time)
        event = json.loads(request.body)
        subject = event["data"]["object"]
        if event["type"] == "payment_intent.succeeded":
            payment, news = subject["id"], Totals(paid_cents=subject["amount_received"])
        elif event["type"] == "charge.refunded":
            payment, news = subject["payment_intent"], Totals(refunded_cents=subject["amount_refunded"])
        else:
            return afdg.HttpResponse()
        self.ctx.send(Payment.at(f"{self.ctx.key}/{payment}").record(self.ctx.key, news))
        return afdg.HttpResponse()

    @afdg.method(
        http=afdg.Http(headers=["x-hub-signature-256", "x-github-event"], id_header="x-github-delivery")
    )
    async def github(self, request: afdg.HttpRequest) -> afdg.HttpResponse:
        """Keeps the newest state of each issue."""
        signature = request.headers.get("x-hub-signature-256", "").removeprefix("sha256=")
        verify("GITHUB_SECRET", request.body, [signature])
        if request.headers.get("x-github-event") != "issues":
            return afdg.HttpResponse(body=b"pong")
        issue = json.loads(form_of(request)["payload"] if is_form(request) else request.body)["issue"]
        stored = self.issues.at(str(issue["number"]))
        # Deliveries arrive in any order, and the signature does not cover their id.
        if issue["updated_at"] >= (await stored.get()).updated_at:
            stored.set(Issue(issue["state"], issue["updated_at"]))
        return afdg.HttpResponse(204)

    @afdg.method(
        http=afdg.Http(headers=["x-slack-signature", "x-slack-request-timestamp"], id_field="event_id")
    )
    async def slack(self, request: afdg.HttpRequest) -> afdg.HttpResponse:
        """Answers the challenge and the command /revenue, and stores mentions."""
        time = request.headers.get("x-slack-request-timestamp", "")
        signature = request.headers.get("x-slack-signature", "").removeprefix("v0=")
        verify("SLACK_SECRET", f"v0:{time}:".encode() + request.body, [signature])
        verify_time(request, time)
        if is_form(request):
            totals = await self.totals.get()
            return as_json({"text": f"{totals.paid_cents - totals.refunded_cents} cents"})
        event = json.loads(request.body)
        if event["type"] == "url_verification":
            return as_json({"challenge": event["challenge"]})
        if event["type"] == "event_callback" and event["event"]["type"] == "app_mention":
            self.mentions.push(event["event"]["text"])
        return afdg.HttpResponse()

    @afdg.method
    async def add(self, change: Totals) -> None:
        """Adds what is new about a payment."""
        old = await self.totals.get()
        self.totals.set(
            Totals(old.paid_cents + change.paid_cents, old.refunded_cents + change.refunded_cents)
        )

    @afdg.method(read_only=True)
    async def get_totals(self) -> Totals:
        return await self.totals.get()


@afdg.agent("shop.v1.Payment")
class Payment(afdg.Agent):
    """One payment. It counts once, even if several events report it, in any order and after any time."""

    known = afdg.Value(Totals, default=Totals())

    @afdg.method
    async def record(self, shop: str, news: Totals) -> None:
        """Stripe reports sums, which only grow."""
        old = await self.known.get()
        new = Totals(max(old.paid_cents, news.paid_cents), max(old.refunded_cents, news.refunded_cents))
        if new != old:
            self.known.set(new)
            change = Totals(new.paid_cents - old.paid_cents, new.refunded_cents - old.refunded_cents)
            self.ctx.send(Shop.at(shop).add(change))


def verify(secret_name: str, signed: bytes, signatures: list[str]) -> None:
    """Refuses the request unless one of the signatures is the HMAC-SHA256 of `signed`."""
    if not (secret := os.environ.get(secret_name)):
        raise RuntimeError(f"set the variable {secret_name}")
    expected = hmac.new(secret.encode(), signed, hashlib.sha256).hexdigest().encode()
    if not any(hmac.compare_digest(expected, signature.encode()) for signature in signatures):
        raise afdg.Refused("BAD_SIGNATURE", "the signature is wrong", code=afdg.Code.PERMISSION_DENIED)


def verify_time(request: afdg.HttpRequest, signed_seconds: str) -> None:
    if abs(request.time_ms / 1000 - int(signed_seconds)) > SIGNATURE_AGE_SECONDS_MAX:
        raise afdg.Refused("OLD_SIGNATURE", "the signature is too old", code=afdg.Code.PERMISSION_DENIED)


def is_form(request: afdg.HttpRequest) -> bool:
    return request.headers.get("content-type", "").startswith(FORM)


def form_of(request: afdg.HttpRequest) -> dict[str, str]:
    return dict(parse_qsl(request.body.decode()))


def as_json(value: Any) -> afdg.HttpResponse:
    return afdg.HttpResponse(200, {"content-type": "application/json"}, json.dumps(value).encode())
