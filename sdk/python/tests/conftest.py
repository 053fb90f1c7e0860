import math
from datetime import UTC, datetime
from decimal import Decimal
from uuid import UUID

import pytest
from agents import Color, Customer, Everything, Tag


@pytest.fixture
def everything():
    time = datetime(2024, 2, 29, 12, 30, 1, 250, tzinfo=UTC)
    return Everything(
        big_number=-(2**63),
        ratios=[0.0, 1.5, math.inf, -math.inf],
        data=b"\x00\xfb\xff",
        time=time,
        id=UUID(int=7),
        price=Decimal("1.10"),
        color=Color.BLUE,
        point={"x": 0},
        tags={-3: Tag("é\u2028\n")},
        customer=Customer(name="Ann", born=time),
        anything=[1, 2.5, None, {"a": True}],
        from_="bob",
        limit=0,
        extra={"none": None, "three": 3},
    )
