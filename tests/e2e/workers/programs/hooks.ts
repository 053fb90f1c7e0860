// An HTTP method that does what the end of its path says, or else echoes its request.

import { agent, Refused, value } from "afdg";
import { z } from "zod";

const stored = value("count", z.int().default(0));

const Hooks = agent("typescript.v1.Hooks", {
  take: { http: { headers: ["X-Signature"], idField: "event.id", bodyBytesMax: 1000, waitMs: 30_000 } },
});

export default Hooks.implement(
  [stored],
  {
    async take(ctx, { method, path, query, headers, body, timeMs }) {
      let count = await ctx.get(stored);
      const wanted = path.split("/").at(-1);
      if (wanted === "act") count += await ctx.run("ten", () => 10);
      else if (wanted === "sleep") await ctx.sleep(50);
      else if (wanted === "later") {
        ctx.set(stored, count + 1);
        throw new Refused("LATER", "it is too early", { final: true });
      } else if (wanted !== "count") {
        const seen = [
          method,
          path,
          query,
          headers,
          Buffer.from(body).toString("hex"),
          timeMs,
          ctx.claims("role"),
        ];
        return { status: 207, headers: { "X-Count": String(count) }, body: JSON.stringify(seen) };
      }
      ctx.set(stored, count + 1);
      return { body: new TextEncoder().encode(String(count + 1)) };
    },
  },
  { releaseWhileWaiting: true },
);
