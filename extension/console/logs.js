// The last lines that handlers have logged.

import { read } from "./api.js";
import { h } from "./dom.js";
import { panel } from "./live.js";
import { agentLink, badge, detail, link, messageId, notice, table, timeOf } from "./widgets.js";

const TONES = { error: "bad", warn: "warn" };
const LINES_MAX = 200;
const PREVIEW_LINES_MAX = 10;

/** Returns a panel with a few lines of a `type`, an `agent` or an `app`, and a link to the others. */
export function logPreview(filter, everyMs) {
  const load = () => logLines(filter, PREVIEW_LINES_MAX, link("Show more", "logs", filter));
  return panel("Log lines", load, everyMs);
}

/** Returns the lines of one message in their order, and other lines with the newest first. */
export async function logLines(filter, limit = LINES_MAX, more = false) {
  const { lines, silent_nodes } = await read("Messages/ListLogLines", { ...filter, limit });
  const none = "No lines. Region nodes keep the latest lines of handlers in memory.";
  const source = (line) => [
    filter.agent || !line.agent ? line.method : [agentLink(line.agent), ` ${line.method}`],
    messageId(line.message_id, line.agent),
    line.app && detail(`release ${line.release} of ${line.app}`),
  ];
  return [
    silent_nodes.length > 0 && notice("warn", `Incomplete: no answer from ${silent_nodes.join(", ")}.`),
    table(
      filter.message_id ? lines : lines.toReversed(),
      { key: (line) => `${line.at_ms} ${line.message_id}`, none },
      {
        Time: (line) => timeOf(line.at_ms),
        Level: (line) => badge(line.level, TONES[line.level]),
        ...(!filter.message_id && { Message: source }),
        Text: (line) => h("code", {}, line.text),
      },
    ),
    lines.length >= limit && detail(`The last ${limit} lines. `, more),
  ];
}
