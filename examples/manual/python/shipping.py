import os

import afdg

FREE_FROM_CENTS = int(os.environ.get("FREE_FROM_CENTS", "5000"))


class Carrier:
    token = ""

    def connect(self) -> None:
        self.token = os.environ["CARRIER_TOKEN"]

    async def price(self, cents: int) -> int:
        # In place of a request to the carrier, which would send `self.token`.
        return 0 if cents >= FREE_FROM_CENTS else 490


carrier = Carrier()


@afdg.agent("shipping.v1.Quote", on_start=carrier.connect)
class Quote(afdg.Agent):
    @afdg.method
    async def total(self, cents: int) -> int:
        return cents + await self.ctx.run("price", lambda: carrier.price(cents))
