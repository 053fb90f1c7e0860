import afdg


@afdg.agent("team.v1.Team", reentrant=True)
class Team(afdg.Agent):
    players = afdg.List(str)

    @afdg.method
    async def invite(self, player: str) -> int:
        number = await self.ctx.call(Player.at(player).enter(self.ctx.key))
        self.players.push(player)
        return number

    @afdg.method(read_only=True)
    async def get_size(self) -> int:
        return await self.players.len()


@afdg.agent("team.v1.Player")
class Player(afdg.Agent):
    number = afdg.Value(int)

    @afdg.method
    async def enter(self, team: str) -> int:
        # This call returns to the team, whose handler `invite` is waiting.
        number = await self.ctx.call(Team.at(team).get_size()) + 1
        self.number.set(number)
        return number

    @afdg.method
    async def apply(self, team: str) -> int:
        # A mistake: `invite` calls this player, whose type is not re-entrant.
        return await self.ctx.call(Team.at(team).invite(self.ctx.key))
