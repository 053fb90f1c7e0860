"""An app whose answers show which edition of its code has given them. The tests of deployments edit it."""

import logging
import os
from datetime import timedelta

import afdg

EDITION = 1
# Only nodes have this secret, so the check of `afdg deploy` itself passes.
if os.environ.get("ON_NODE"):
    pass  # While it loads.


@afdg.agent("shop.v1.Cart", release_while_waiting=True)
class Cart(afdg.Agent):
    total = afdg.Value(int, default=0)
    paid = afdg.NamedPromise(str)

    @afdg.method
    async def add(self) -> int:
        self.total.set(await self.total.get() + 1)
        return EDITION

    @afdg.method(read_only=True)
    async def get(self) -> int:
        return await self.total.get()

    @afdg.method
    async def check_out(self) -> int:
        """Returns the edition that finishes it."""
        await self.paid.wait(timedelta(days=1))
        return EDITION

    @afdg.method
    async def pay(self) -> None:
        await self.paid.complete("paid")

    @afdg.method
    async def variable(self, name: str) -> str:
        print("printed", name)
        logging.warning("logged %s", name)
        return os.environ.get(name, "unset")

    # The end.
