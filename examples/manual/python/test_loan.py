from datetime import timedelta

import afdg
import pytest
from loan import Loan

MONTHLY = "0 9 1 * *"


def test_a_loan_is_paid_month_by_month():
    ann = Loan.at("ann")
    with afdg.TestGrid(Loan, twice=True) as grid:
        with pytest.raises(afdg.Refused, match="NO_INSTALMENTS"):
            grid.call(ann.start(0, MONTHLY))

        grid.call(ann.start(3, MONTHLY))
        grid.advance(timedelta(days=40))
        assert grid.call(ann.get()) == 1

        grid.advance(timedelta(days=365))
        assert grid.call(ann.get()) == 0
        assert grid.schedules(ann) == {}
        assert grid.take_failed_sends() == []
