import { agent, value } from "afdg";
import { z } from "zod";

const Details = z.object({ status: z.string(), priority: z.int() });
const details = value("details", Details);

export const Ticket = agent("helpdesk.v1.Ticket", { update: { request: Details } });

export default Ticket.implement(
  [details],
  { update: (ctx, request) => ctx.set(details, request) },
  { indexes: ["details.status"] },
);
