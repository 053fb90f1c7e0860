import hmac
import json
from datetime import timedelta
from unittest import mock

import afdg
import payment
import pytest
from payment import Order, Webhook

ORDER = Order.at("17")


@pytest.fixture
def post(monkeypatch):
    monkeypatch.setenv("WEBHOOK_SECRET", "test")
    with mock.patch.object(payment, "post", autospec=True, return_value=None) as post:
        yield post


def webhook(secret):
    body = json.dumps({"order": "17", "payment": "p-1"}).encode()
    signature = hmac.new(secret, body, "sha256").hexdigest()
    return Webhook.at("main").receive(afdg.HttpRequest(headers={"x-signature": signature}, body=body))


def test_only_a_signed_webhook_pays(post):
    with afdg.TestGrid(Order, Webhook, twice=True) as grid:
        workflow = grid.start(ORDER.pay(990))
        with pytest.raises(afdg.Refused, match="BAD_SIGNATURE"):
            grid.call(webhook(b"wrong"))
        assert workflow.is_waiting

        grid.call(webhook(b"test"))
        grid.call(webhook(b"test"))
        assert workflow.result().state == "paid"
        assert [call.args[0] for call in post.call_args_list] == ["/charges"]


def test_a_late_payment_is_refunded_once(post):
    with afdg.TestGrid(Order, Webhook, twice=True) as grid:
        workflow = grid.start(ORDER.pay(990))
        grid.advance(timedelta(hours=1))
        assert workflow.result().state == "expired"

        grid.call(webhook(b"test"))
        grid.call(webhook(b"test"))
        assert [call.args[0] for call in post.call_args_list] == ["/charges", "/refunds"]
        # `call` succeeds even if a send of its handler fails.
        assert grid.take_failed_sends() == []


def test_an_order_fails_while_the_provider_is_down(post):
    post.side_effect = ConnectionError
    with afdg.TestGrid(Order, Webhook, twice=True) as grid:
        assert grid.call(ORDER.pay(990)).state == "failed"
        assert post.call_count == 5
