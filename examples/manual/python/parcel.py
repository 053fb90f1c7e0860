from dataclasses import dataclass
from datetime import timedelta

import afdg


async def book_courier(idempotency_key: str, promise_id: str) -> None:
    # In place of a request to the courier, which would get both values.
    print(f"request {idempotency_key}: report to /promises/{promise_id}")


@dataclass
class Receipt:
    name: str


@afdg.agent("parcel.v1.Parcel", release_while_waiting=True)
class Parcel(afdg.Agent):
    delivery = afdg.Promise(Receipt)

    @afdg.method
    async def ship(self) -> str:
        promise = await self.delivery.create()
        await self.ctx.run("book", lambda key: book_courier(key, promise.id), attempts=5, timeout=10)
        await promise.wait(timedelta(days=7))
        # This also returns a receipt that has arrived just after the timeout.
        receipt = await promise.close()
        return f"signed by {receipt.name}" if receipt else "lost"
