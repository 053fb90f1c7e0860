"""Makes requests as Stripe, GitHub and Slack do. As a program, posts a payment twice: providers.py [URL]"""

import hashlib
import hmac
import json
import os
import sys
import time
import urllib.request
from typing import Any, NamedTuple
from urllib.parse import urlencode

JSON, FORM = "application/json", "application/x-www-form-urlencoded"


class Delivery(NamedTuple):
    headers: dict[str, str]
    body: bytes


def stripe(secret: str, event_id: str, kind: str, subject: dict[str, Any], age_seconds: int = 0) -> Delivery:
    event = {"id": event_id, "object": "event", "type": kind, "data": {"object": subject}}
    body, now = json.dumps(event, indent=2).encode(), int(time.time()) - age_seconds
    signature = f"t={now},v1={sign(secret, f'{now}.'.encode() + body)},v0={64 * '0'}"
    return Delivery({"content-type": f"{JSON}; charset=utf-8", "stripe-signature": signature}, body)


def github(secret: str, delivery_id: str, kind: str, event: dict[str, Any], media: str = JSON) -> Delivery:
    text = json.dumps(event, ensure_ascii=False)
    body = (text if media == JSON else urlencode({"payload": text})).encode()
    headers = {"content-type": media, "x-github-event": kind, "x-github-delivery": delivery_id}
    return Delivery(headers | {"x-hub-signature-256": f"sha256={sign(secret, body)}"}, body)


def slack(secret: str, event: dict[str, Any], media: str = JSON, age_seconds: int = 0) -> Delivery:
    body, now = (
        (json.dumps(event) if media == JSON else urlencode(event)).encode(),
        int(time.time()) - age_seconds,
    )
    headers = {"content-type": media, "x-slack-request-timestamp": str(now)}
    return Delivery(headers | {"x-slack-signature": f"v0={sign(secret, f'v0:{now}:'.encode() + body)}"}, body)


def sign(secret: str, signed: bytes) -> str:
    return hmac.new(secret.encode(), signed, hashlib.sha256).hexdigest()


if __name__ == "__main__":
    url = f"{sys.argv[1] if sys.argv[1:] else 'http://127.0.0.1:7470'}/http/shop.v1.Shop/Stripe/acme"
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for age in [10, 0]:
        payment = {"id": "pi_1", "amount_received": 990}
        headers, body = stripe(os.environ["STRIPE_SECRET"], "evt_1", "payment_intent.succeeded", payment, age)
        with direct.open(urllib.request.Request(url, body, headers)) as response:
            print(response.status, response.headers["afdg-message-id"])
