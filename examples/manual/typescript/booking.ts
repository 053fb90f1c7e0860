import { agent, list, Refused, value } from "afdg";
import { z } from "zod";

const booked = list("flights", z.string());
const taken = value("taken", z.int());

export const Trip = agent("booking.v1.Trip", {
  book: { request: z.object({ flights: z.array(z.string()) }), transaction: true },
});

export const Flight = agent("booking.v1.Flight", {
  reserve: {},
  getTaken: { response: z.object({ value: z.int() }), readOnly: true },
});

export const trip = Trip.implement([booked], {
  async book(ctx, { flights }) {
    for (const key of flights) {
      // A refusal undoes the earlier reservations.
      await ctx.call(Flight.at(key).reserve());
      ctx.push(booked, key);
    }
  },
});

export const flight = Flight.implement([taken], {
  async reserve(ctx) {
    const before = (await ctx.get(taken)) ?? 0;
    if (before === 1) throw new Refused("SOLD_OUT", `${ctx.key} has no seat left`);
    ctx.set(taken, before + 1);
  },
  getTaken: async (ctx) => ({ value: (await ctx.get(taken)) ?? 0 }),
});
