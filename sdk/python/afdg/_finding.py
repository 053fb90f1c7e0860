"""Searches for the agents whose data meets conditions."""

import math
from collections.abc import Sequence
from decimal import Decimal
from typing import Literal, TypeAlias

import msgspec

from ._agent import Agent, type_of
from ._arguments import Duration, text
from ._plain import to_json
from ._session import Session

Condition: TypeAlias = tuple[str, Literal["=", "!=", "<", "<=", ">", ">="], object]
"""A path, an operator and a value, such as `("order.status", "=", "unpaid")`."""

_OPERATORS = ("=", "!=", "<", "<=", ">", ">=")


class Finding:
    def __init__(
        self,
        session: Session,
        cls: type[Agent],
        conditions: Sequence[Condition],
        key_prefix: str,
        timeout: Duration | None,
    ) -> None:
        self._session = session
        self._path = f"/find/{type_of(cls).name}"
        self._request = {
            "conditions": list(map(_text_of, conditions)),
            "keyPrefix": text(key_prefix, "the prefix"),
        }
        self._timeout = timeout
        self._token: str | None = ""

    async def next_page(self) -> list[str] | None:
        """Returns further keys, which may be none, or `None` after the last page."""
        if self._token is None:
            return None
        body = msgspec.json.encode({**self._request, "pageToken": self._token})
        page = msgspec.json.decode(await self._session.post(self._path, {}, body, self._timeout))
        self._token = page["nextPageToken"] or None
        return list(page["keys"])


def _text_of(condition: Condition) -> str:
    if not isinstance(condition, tuple) or len(condition) != 3 or condition[1] not in _OPERATORS:
        raise TypeError(f'a condition is a tuple such as ("order.total", ">=", 100); got {condition!r}')
    path, operator, value = condition
    if isinstance(value, Decimal | float) and not math.isfinite(value):
        raise ValueError(f"the condition on {path} compares with {value}, which is no number")
    operand = str(value) if isinstance(value, Decimal) else to_json(value).decode()
    return f"{text(path, 'a path')} {operator} {operand}"
