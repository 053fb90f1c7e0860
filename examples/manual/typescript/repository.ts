import { createHmac, timingSafeEqual } from "node:crypto";
import { agent, Refused, value } from "afdg";
import { z } from "zod";

const events = value("events", z.int().default(0));

export const Repository = agent("repository.v1.Repository", {
  github: { http: { headers: ["x-hub-signature-256"], idHeader: "x-github-delivery" } },
});

export default Repository.implement([events], {
  async github(ctx, { headers, body }) {
    const secret = process.env.GITHUB_SECRET as string;
    const digest = createHmac("sha256", secret).update(body).digest();
    const given = Buffer.from(headers["x-hub-signature-256"]?.replace("sha256=", "") ?? "", "hex");
    if (given.length !== digest.length || !timingSafeEqual(given, digest)) {
      throw new Refused("BAD_SIGNATURE", "the signature is wrong", { code: "PERMISSION_DENIED" });
    }
    const count = (await ctx.get(events)) + 1;
    ctx.set(events, count);
    return { body: `event ${count}` };
  },
});
