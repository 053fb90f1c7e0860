from afdg import TestGrid
from wallet import Amount, Wallet


def test_give():
    with TestGrid(Wallet, twice=True) as grid:
        grid.call(Wallet.at("ann").add(50))
        assert grid.call(Wallet.at("ann").give(["bob", "eve"], 20)) == Amount(10)
        assert grid.value(Wallet.at("bob").balance) == 20
