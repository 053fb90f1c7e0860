"""Each value of a random model survives every place that encodes it.

Set `AFDG_SEED` for other models, and `AFDG_EXAMPLES` for more.
"""

import os

import hypothesis
from hypothesis import strategies as st
from models import check_relay, random_kind, relay_of

import afdg


@hypothesis.seed(int(os.environ.get("AFDG_SEED", 1)))
@hypothesis.settings(
    max_examples=int(os.environ.get("AFDG_EXAMPLES", 80)),
    database=None,
    deadline=None,
    suppress_health_check=list(hypothesis.HealthCheck),
    phases=[hypothesis.Phase.generate],
)
@hypothesis.given(st.randoms(use_true_random=True), st.data())
def test_a_value_survives_request_item_action_event_and_response(random, data):
    kind = random_kind(random)
    relay = relay_of("random.v1.Relay", kind.annotation)
    with afdg.TestGrid(relay, twice=True) as grid:
        for key in "abcde":
            check_relay(grid.call, relay.at(key), data.draw(kind.values))
