// The latest records of the audit log.

import { read } from "../api.js";
import { panel } from "../live.js";
import { table, timeOf } from "../widgets.js";

export function auditPage() {
  return panel("Latest changes", async () => {
    const { records } = await read("Cluster/ListAudit");
    return table(
      records,
      { key: (record) => record.index, none: "Nothing has been changed yet." },
      {
        Time: (record) => timeOf(record.at_ms),
        Actor: (record) => record.actor,
        Action: (record) => record.action,
        Reason: (record) => record.reason,
      },
    );
  });
}
