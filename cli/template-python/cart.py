"""The agent type `{{package}}.Cart`. The grid hosts every type that this file declares or imports."""

from dataclasses import dataclass
from datetime import timedelta

import afdg

ITEMS_MAX = 100


# Give new fields a default, so that stored items stay readable.
@dataclass
class Item:
    product: str
    units: int


@dataclass
class Contents:
    items: list[Item]


@afdg.agent("{{package}}.Cart")
class Cart(afdg.Agent):
    """A shopping cart. Each customer has one."""

    items = afdg.List(Item)

    @afdg.method
    async def add(self, product: str, units: int) -> Contents:
        """Adds an item. The cart is cleared a day after the last addition."""
        # Without `final`, a refused send is retried, and might add its item much later.
        if units < 1:
            raise afdg.Refused("NO_UNITS", "add at least one unit", final=True)
        if await self.items.len() >= ITEMS_MAX:
            raise afdg.Refused("CART_FULL", "the cart is full", final=True)
        self.items.push(Item(product, units))
        # Replaces the send of the previous addition, which has the same name.
        self.ctx.send_named("expire", Cart.at(self.ctx.key).clear(), delay=timedelta(days=1))
        return await self.get()

    @afdg.method
    async def clear(self) -> Contents:
        """Removes all items."""
        self.ctx.cancel_send("expire")
        self.items.clear()
        return Contents([])

    @afdg.method(read_only=True)
    async def get(self) -> Contents:
        """Returns all items."""
        return Contents(await self.items.range())
