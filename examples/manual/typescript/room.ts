import { agent, list } from "afdg";
import { z } from "zod";

const Line = z.object({ text: z.string() });
const lines = list("lines", z.string());

export const Room = agent("room.v1.Room", {
  say: { request: Line },
  watch: { response: Line, stream: true },
});

export default Room.implement([lines], {
  say: (ctx, { text }) => ctx.push(lines, text),
  watch: (ctx) => ctx.follow(lines, (text) => ({ text })),
});
