from datetime import timedelta

import afdg
import pytest

from cart import Cart, Contents, Item

ALICE, BOB = Cart.at("alice"), Cart.at("bob")


@pytest.fixture
def grid():
    # `twice` runs each turn twice, and fails the test if a handler is not deterministic.
    with afdg.TestGrid(Cart, twice=True) as grid:
        yield grid


def test_each_customer_has_a_cart(grid):
    grid.call(ALICE.add("pen", 2))
    assert grid.call(ALICE.add("pad", 1)) == Contents([Item("pen", 2), Item("pad", 1)])
    assert grid.call(BOB.get()) == Contents([])


def test_an_item_needs_units(grid):
    with pytest.raises(afdg.Refused) as refused:
        grid.call(ALICE.add("pen", 0))
    assert refused.value.reason == "NO_UNITS"


def test_a_cart_is_cleared_a_day_after_the_last_addition(grid):
    for product in ["pen", "pad"]:
        grid.call(ALICE.add(product, 1))
        grid.advance(timedelta(hours=23))
    assert len(grid.call(ALICE.get()).items) == 2
    grid.advance(timedelta(hours=1))
    assert grid.call(ALICE.get()) == Contents([])
