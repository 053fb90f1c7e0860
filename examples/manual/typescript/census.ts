import { agent, value } from "afdg";
import { z } from "zod";

const Total = z.object({ missing: z.int(), units: z.int() });
const total = value("total", Total.default({ missing: 0, units: 0 }));
const stock = value("stock", z.int().default(10));

export const Report = agent("census.v1.Report", {
  ask: { request: z.object({ stores: z.array(z.string()) }) },
  add: { request: z.object({ units: z.int() }) },
  get: { response: Total, readOnly: true },
});

export const Store = agent("census.v1.Store", { count: { request: z.object({ report: z.string() }) } });

export const report = Report.implement([total], {
  async ask(ctx, { stores }) {
    const { missing, units } = await ctx.get(total);
    ctx.set(total, { missing: missing + stores.length, units });
    for (const store of stores) ctx.send(Store.at(store).count({ report: ctx.key }));
  },
  async add(ctx, part) {
    const { missing, units } = await ctx.get(total);
    ctx.set(total, { missing: missing - 1, units: units + part.units });
  },
  get: (ctx) => ctx.get(total),
});

export const store = Store.implement([stock], {
  async count(ctx, { report }) {
    ctx.send(Report.at(report).add({ units: await ctx.get(stock) }));
  },
});
