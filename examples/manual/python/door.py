import logging

import afdg

log = logging.getLogger(__name__)


@afdg.agent("door.v1.Door")
class Door(afdg.Agent):
    visitors = afdg.List(str)

    @afdg.method
    async def enter(self, name: str) -> None:
        log.warning("%s has no badge", name)
        self.visitors.push(name)
