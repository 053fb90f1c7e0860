from dataclasses import dataclass

import afdg


@dataclass
class Details:
    status: str
    priority: int


@afdg.agent("helpdesk.v1.Ticket", indexes=["details.status"])
class Ticket(afdg.Agent):
    details = afdg.Value(Details)

    @afdg.method
    async def update(self, status: str, priority: int) -> None:
        self.details.set(Details(status, priority))
