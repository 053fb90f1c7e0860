import { agent, value } from "afdg";
import { z } from "zod";

const name = value("name", z.string());

export const Member = agent("member.v1.Member", {
  join: { request: z.object({ name: z.string() }), response: z.object({ value: z.string() }) },
  leave: {},
});

export default Member.implement([name], {
  join(ctx, request) {
    ctx.set(name, request.name);
    return { value: `Welcome, ${request.name}` };
  },
  leave(ctx) {
    ctx.deleteSelf();
  },
});
