import { agent, list, value } from "afdg";
import { z } from "zod";

const Count = z.object({ value: z.int() });
const players = list("players", z.string());
const number = value("number", z.int());

export const Team = agent("team.v1.Team", {
  invite: { request: z.object({ player: z.string() }), response: Count },
  getSize: { response: Count, readOnly: true },
});

export const Player = agent("team.v1.Player", {
  enter: { request: z.object({ team: z.string() }), response: Count },
  apply: { request: z.object({ team: z.string() }), response: Count },
});

export const team = Team.implement(
  [players],
  {
    async invite(ctx, { player }) {
      const count = await ctx.call(Player.at(player).enter({ team: ctx.key }));
      ctx.push(players, player);
      return count;
    },
    getSize: async (ctx) => ({ value: await ctx.length(players) }),
  },
  { reentrant: true },
);

export const player = Player.implement([number], {
  async enter(ctx, { team }) {
    // This call returns to the team, whose handler `invite` is waiting.
    const size = await ctx.call(Team.at(team).getSize());
    ctx.set(number, size.value + 1);
    return { value: size.value + 1 };
  },
  // A mistake: `invite` calls this player, whose type is not re-entrant.
  apply: (ctx, { team }) => ctx.call(Team.at(team).invite({ player: ctx.key })),
});
