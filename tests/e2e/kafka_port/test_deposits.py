"""An agent's events are committed together with its data."""

import collections
import json

from kafka_port.agents import call_all, decode_numbers
from kafka_port.grid import running_grid, wait_until_healthy
from kafka_port.topics import create_topic, read_all
from support import forms

ACCOUNTS = 100


@forms.short_in_release
def test_events_add_up_to_the_balances_although_all_servers_are_killed(afdg, full):
    with running_grid(afdg, full) as grid:
        calls, kills = (100_000, 4) if full else (3_000, 1)
        create_topic(grid, "deposits")
        # Each amount occurs once, so it identifies its call.
        amounts = range(1, calls + 1)
        requests = ({1: f"a{cents % ACCOUNTS}", 2: cents} for cents in amounts)
        replies = []
        for reply in call_all(grid.listen["extension"], "/bank.v1.Account/DepositAndPublish", requests):
            if replies and len(replies) % (calls // (kills + 1)) == 0:
                grid.kill(*grid.running)
                grid.start(*grid.commands)
            replies.extend(decode_numbers(reply))
        wait_until_healthy(grid)

        published, sums = [], collections.Counter()
        for record in read_all(grid, "deposits"):
            cents, balance = decode_numbers(record.value())
            account = f"bank.v1.Account/{record.key().decode()}"
            published.append(cents)
            sums[account] += cents
            assert sums[account] == balance == replies[cents - 1], (account, cents, sums[account], balance)
        assert sorted(published) == list(amounts), f"{len(published)} events for {calls} calls"
        agents = map(json.loads, grid.output("agent", "export", "--type=bank.v1.Account").splitlines())
        assert {agent["agent"]: agent["entities"]["balance"][0] for agent in agents} == sums
        print(f"{calls:,} calls, kills of all servers: {kills}, events = balances = {sums.total():,} cents")
