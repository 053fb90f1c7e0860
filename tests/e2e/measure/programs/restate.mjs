// The booking of booking.ts as a service of Restate. The argument is its port.

import { createServer } from "node:http2";
import { createEndpointHandler, workflow } from "@restatedev/restate-sdk";

const booking = workflow({
  name: "Booking",
  handlers: {
    async run(ctx) {
      const seat = await ctx.run("reserve", () => "seat");
      const paid = await ctx.run("charge", () => "paid");
      const name = await ctx.promise("approval");
      return { value: await ctx.run("confirm", () => `${seat} ${paid} ${name}`) };
    },
    approve: (ctx, { value }) => ctx.promise("approval").resolve(value),
  },
});

createServer(createEndpointHandler({ services: [booking] })).listen(Number(process.argv[2]), "127.0.0.1");
