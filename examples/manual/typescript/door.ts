import { agent, list } from "afdg";
import { z } from "zod";

const visitors = list("visitors", z.string());

export const Door = agent("door.v1.Door", { enter: { request: z.object({ name: z.string() }) } });

export default Door.implement([visitors], {
  enter(ctx, { name }) {
    ctx.log.warn("%s has no badge", name);
    ctx.push(visitors, name);
  },
});
