import { agent, namedPromise, Refused, value } from "afdg";
import { z } from "zod";

const DAY_MS = 86_400_000;
const plan = value("plan", z.string());
const upgraded = namedPromise("upgraded", z.string());
const sendWelcome = async () => console.log("welcome"); // In place of a request to a mail service.

export const Trial = agent("trial.v1.Trial", {
  start: { response: z.object({ value: z.string() }) },
  upgrade: { request: z.object({ plan: z.string() }) },
  remind: {},
});

export default Trial.implement(
  [plan, upgraded],
  {
    async start(ctx) {
      if ((await ctx.get(plan)) !== undefined) {
        throw new Refused("STARTED", "there is one trial per customer", { final: true });
      }
      ctx.set(plan, "trial");
      if (await ctx.patched("welcome-mail")) await ctx.run("welcome", sendWelcome);
      ctx.sendNamed("reminder", Trial.at(ctx.key).remind(), { delayMs: 11 * DAY_MS });
      await ctx.waitFor(upgraded, 14 * DAY_MS);
      // `upgrade` may also have run just after the timeout.
      const chosen = (await ctx.peek(upgraded)) ?? "expired";
      ctx.cancelSend("reminder");
      ctx.set(plan, chosen);
      return { value: chosen };
    },
    async upgrade(ctx, request) {
      if ((await ctx.get(plan)) !== "trial" || !(await ctx.complete(upgraded, request.plan))) {
        throw new Refused("NO_TRIAL", "no trial is running", { final: true });
      }
    },
    remind: (ctx) => ctx.log.info("the trial ends in three days"),
  },
  { releaseWhileWaiting: true, version: 2 },
);
