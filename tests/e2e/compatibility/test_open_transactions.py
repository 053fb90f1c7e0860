"""A transaction that a release has left unfinished ends as its root has decided, and takes effect once."""

import shutil

import pytest

from compatibility.grid import tell, wait_for_floor
from compatibility.open_transactions import (
    ACCOUNT,
    FIRST_CENTS,
    PAID_CENTS,
    PAYEE,
    PAYER,
    TRANSFER,
    create_grid,
)
from compatibility.programs import Programs

BEFORE = [FIRST_CENTS, FIRST_CENTS]
AFTER = [FIRST_CENTS - PAID_CENTS, FIRST_CENTS + PAID_CENTS]


@pytest.mark.parametrize(("name", "expected"), [("undecided", BEFORE), ("decided", AFTER)])
def test_the_released_transaction_ends_whole(afdg, release, name, expected, tmp_path):
    programs = Programs(afdg, afdg, tmp_path)
    programs.set_clock(minutes=20)
    grid = create_grid(programs)
    release.open_transactions.unpack(tmp_path)
    shutil.copytree(tmp_path / name, grid.folder, dirs_exist_ok=True)
    with grid:
        wait_for_floor(grid)
        assert balances(grid) == expected
        # The client repeats its call, with the same idempotency key.
        assert grid.json(*TRANSFER) == {"fromCents": str(AFTER[0]), "toCents": str(AFTER[1])}
        assert balances(grid) == AFTER
        grid.answer("agent", "blocked", "--min=1ms", until=lambda blocked: not blocked["agents"])


def balances(grid):
    return [int(tell(grid, "call", f"{ACCOUNT}/{key}", "GetBalance")["cents"]) for key in [PAYER, PAYEE]]
