// Clients of @connectrpc/connect, built from the descriptors of the examples.

import { readFileSync } from "node:fs";
import { createFileRegistry, fromBinary } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema, MethodOptions_IdempotencyLevel as Level } from "@bufbuild/protobuf/wkt";
import { createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";

const descriptors = readFileSync(new URL("descriptors.binpb", import.meta.url));
const registry = createFileRegistry(fromBinary(FileDescriptorSetSchema, descriptors));

export const ErrorInfo = registry.getMessage("google.rpc.ErrorInfo");

// As the option `idempotency_level` does, this lets the clients use GET.
registry.getService("bank.v1.Account").method.getBalance.idempotency = Level.NO_SIDE_EFFECTS;

export function clientsOf(options) {
  const transport = createConnectTransport({ useHttpGet: true, ...options });
  const client = (name) => createClient(registry.getService(name), transport);
  return {
    accounts: client("bank.v1.Account"),
    bookings: client("tickets.v1.Booking"),
    shows: client("tickets.v1.Show"),
  };
}
