// The schedules that agents have set.

import { change } from "../api.js";
import { confirmChange } from "../dialogs.js";
import { h } from "../dom.js";
import { count, duration } from "../format.js";
import { pagedPanel } from "../live.js";
import { agentLink, button, decoded, detail, filterForm, table, timeOf, withDecoded } from "../widgets.js";

export function schedulesPage({ type, agent, name_prefix }) {
  const filter = { type, agent, name_prefix };
  const list = {
    method: "Schedules/ListSchedules",
    request: { filter },
    field: "schedules",
    none: "No schedules found.",
  };
  return [
    filterForm("schedules", filter, { type: "Agent type", agent: "Agent", name_prefix: "Name starts with" }),
    pagedPanel("Schedules", list, scheduleTable),
  ];
}

async function scheduleTable(schedules) {
  const rows = await withDecoded(schedules, ({ to, method, request }) =>
    decoded(to, method, "request", request),
  );
  return table(
    rows,
    { key: (row) => JSON.stringify([row.agent, row.name]) },
    {
      Schedule: (row) => [h("strong", {}, row.name), h("div", {}, agentLink(row.agent))],
      When: timing,
      "Next due, your time": (row) => timeOf(row.next_due_ms),
      Sent: (row) => count(row.fired),
      Message: (row) => [
        h("div", {}, row.method, row.to !== row.agent && [" to ", agentLink(row.to)]),
        row.decoded,
      ],
      Actions: (row) => button("Cancel", () => cancel(row)),
    },
  );
}

function timing({ calendar, period_ms, start_ms, until_ms }) {
  if (start_ms !== "0" && start_ms === until_ms) return "once";
  return [
    calendar
      ? [h("code", { class: "id" }, calendar.cron), detail(calendar.zone)]
      : `every\u00a0${duration(period_ms)}`,
    until_ms !== "0" && detail("until ", timeOf(until_ms)),
  ];
}

function cancel({ agent, name }) {
  const text = `The schedule '${name}' of ${agent} sends no more messages. Only the agent can set it again.`;
  confirmChange(
    { title: "Cancel this schedule?", text, verb: "Cancel schedule", isDangerous: true },
    async (reason) => {
      const { cancelled } = await change("Schedules/CancelSchedules", {
        schedules: [{ agent, name }],
        reason,
      });
      return cancelled > 0 ? "Cancelled the schedule." : "The schedule no longer exists.";
    },
  );
}
