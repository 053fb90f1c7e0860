// A public and an internal method. checkouts.py has the other kinds that a rule must name.

import { agent } from "afdg";

const Checkout = agent("typescript.v1.Checkout", { get: { readOnly: true }, credit: { internal: true } });

export default Checkout.implement([], { async get() {}, async credit() {} });
