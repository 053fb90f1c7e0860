import afdg


@afdg.agent("booking.v1.Trip")
class Trip(afdg.Agent):
    flights = afdg.List(str)

    @afdg.method(transaction=True)
    async def book(self, flights: list[str]) -> None:
        for flight in flights:
            # A refusal undoes the earlier reservations.
            await self.ctx.call(Flight.at(flight).reserve())
            self.flights.push(flight)


@afdg.agent("booking.v1.Flight")
class Flight(afdg.Agent):
    taken = afdg.Value(int)

    @afdg.method
    async def reserve(self) -> None:
        taken = await self.get_taken()
        if taken == 1:
            raise afdg.Refused("SOLD_OUT", f"{self.ctx.key} has no seat left")
        self.taken.set(taken + 1)

    @afdg.method(read_only=True)
    async def get_taken(self) -> int:
        return await self.taken.get() or 0
