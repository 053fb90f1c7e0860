"""The example in examples/order, on a development grid."""

import collections
import csv
import decimal
import subprocess
import sys

from connect_cases.ports import free_port

from kafka_port.agents import call_all
from support import cdnow, forms
from support.kafka_wire import Connection
from support.tools import ROOT
from support.waiting import wait_for_ready_file

# All orders are placed before the first is paid, which can take longer than their default.
PAY_WITHIN_MS = 24 * 60 * 60 * 1000


def load_purchases(full):
    """Returns the name of the data, and the customer and cents of each purchase."""
    if not full:
        return "made-up", [(f"c{number % 7}", 199 * (number % 11)) for number in range(100)]
    with cdnow.file().open() as file:
        return "CDNOW", [
            (row["ID"], int(100 * decimal.Decimal(row["Amount"]))) for row in csv.DictReader(file)
        ]


@forms.short_in_release
def test_orders_publish_their_events_and_the_report_adds_them_up(afdg, full, scratch):
    source, purchases = load_purchases(full)
    ready_file = scratch / "ready.json"
    # The advertised port is also the one on which the grid listens.
    port = free_port()
    ports = ["--listen=127.0.0.1:0", f"--kafka-advertise=localhost:{port}"]
    command = [afdg, "dev", *ports, "--data=dev", "--ready-file", ready_file]
    # The fixture `scratch` ends it.
    dev = subprocess.Popen(command, cwd=scratch, stdin=subprocess.DEVNULL)
    ready = wait_for_ready_file(dev, ready_file)
    with Connection(ready["kafka"]) as client:
        assert [(one.host, one.port) for one in client.ask("Metadata").brokers] == [("localhost", port)]
    address = ready["endpoint"].removeprefix("http://")
    subprocess.check_output([afdg, "topic", "create", "orders", "--endpoint", address])

    spent = collections.Counter()
    for customer, cents in purchases:
        spent[customer] += cents
    place_orders(address, purchases, spent)

    report = subprocess.check_output([sys.executable, ROOT / "examples/order/report.py", ready["kafka"]])
    rows = {row[0]: row[1:] for row in map(str.split, report.decode().splitlines()) if row}
    [(best, most)] = spent.most_common(1)
    assert rows["PAID"] == [f"{len(purchases):,}", f"{spent.total() / 100:,.2f}"], rows
    assert rows[best][1] == f"{most / 100:,.2f}", rows
    assert rows["REJECTED"] == ["1", "0.00"] and "AWAITING_PAYMENT" not in rows, rows
    assert dev.poll() is None, "the grid has exited"
    print(
        f"{rows['PAID'][0]} {source} orders of {rows['PAID'][1]}, best customer {best} with {rows[best][1]}"
    )


def place_orders(address, purchases, spent):
    """Turns each purchase into an order. Every tenth is paid separately. One more finds no stock."""

    def call(method, requests):
        list(call_all(address, f"/order.v1.{method}", requests))

    def order(number, customer, cents):
        return {
            1: f"o{number}",
            2: customer,
            3: customer,
            4: {1: f"p{cents}", 2: 1},
            5: number % 10 > 0,
            6: PAY_WITHIN_MS,
            7: 1,
        }

    prices = collections.Counter(cents for _, cents in purchases)
    call("Product/Restock", ({1: f"p{cents}", 2: units, 3: cents} for cents, units in prices.items()))
    call("Account/Deposit", ({1: customer, 2: cents} for customer, cents in spent.items()))
    call("Order/Place", (order(number, *purchase) for number, purchase in enumerate(purchases)))
    call("Order/Pay", ({1: f"o{number}"} for number in range(0, len(purchases), 10)))
    call("Order/Place", [order(len(purchases), *purchases[0])])
