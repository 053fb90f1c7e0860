// Lists of consumer groups, and the page of one group.

import { read } from "../api.js";
import { h } from "../dom.js";
import { count, plural } from "../format.js";
import { pagedPanel, panel } from "../live.js";
import { badge, detail, failure, figures, link, muted, table } from "../widgets.js";

const TONES = { stable: "good", empty: "plain" };

const stateBadge = ({ state }) => badge(state, TONES[state] ?? "warn");
const topicLink = (topic) => link(topic, "topic", { topic });

function lagOf({ lag, lag_without_offset }) {
  if (lag === undefined) return muted("unknown");
  if (!Number(lag_without_offset)) return count(lag);
  return [count(lag), detail(`${count(lag_without_offset)} in partitions without an offset`)];
}

/** Returns a panel with all groups, or with those of a topic and their lag in it. */
export function groupsPanel(topic) {
  const list = {
    method: "Groups/ListGroups",
    request: { topic },
    field: "groups",
    none: "No consumer groups found.",
  };
  const cells = {
    Group: ({ name }) => link(name, "group", { group: name }),
    State: stateBadge,
    Members: ({ members }) => count(members),
    Lag: lagOf,
  };
  if (!topic) {
    cells.Topics = ({ name, topics, more_topics }) => [
      topics.map((name) => h("div", {}, topicLink(name))),
      more_topics > 0 && detail(link(`and ${count(more_topics)} more`, "group", { group: name })),
    ];
  }
  return pagedPanel("Consumer groups", list, (groups) => table(groups, { key: ({ name }) => name }, cells));
}

export function groupPage({ group }) {
  return Object.entries({ Now: summary, Positions: positionTable, Members: memberTable }).map(
    ([title, render]) =>
      panel(title, async () => render(await read("Groups/DescribeGroup", { name: group }))),
  );
}

function summary({ group, generation }) {
  return figures({
    State: stateBadge(group),
    Lag: lagOf(group),
    Members: count(group.members),
    Generation: count(generation),
  });
}

function positionTable({ positions, more_positions }) {
  const shown = table(
    positions,
    { key: (row) => `${row.topic}/${row.partition}`, none: "The group has no offsets yet." },
    {
      Topic: (row) => topicLink(row.topic),
      Partition: (row) => `${row.partition}`,
      "Committed offset": (row) => (row.offset === undefined ? muted("none") : count(row.offset)),
      "End offset": (row) => (row.problem ? muted("?") : count(row.end_offset)),
      Lag: partitionLag,
      Member: (row) => (row.member_id ? h("code", {}, row.member_id) : muted("none")),
    },
  );
  return [
    shown,
    more_positions > 0 && detail(`And ${count(more_positions)} more. 'afdg group describe' prints them.`),
  ];
}

function partitionLag(row) {
  if (row.problem) return failure("unknown", row.problem);
  if (row.first_offset === row.end_offset && row.offset === undefined) return "0";
  if (BigInt(row.offset ?? 0) > BigInt(row.end_offset)) return badge("offset beyond the end", "warn");
  const missed =
    BigInt(row.first_offset) - BigInt(row.offset ?? row.first_offset) - BigInt(row.skipped_offsets);
  return [lagOf(row), missed > 0 && detail(badge(`${plural(missed, "record")} deleted unread`, "bad"))];
}

function memberTable({ members }) {
  return table(
    members,
    { key: ({ id }) => id, none: "No Kafka consumer is a member now." },
    {
      Member: (row) => [h("code", {}, row.id), row.instance_id && detail(`instance ${row.instance_id}`)],
      Client: (row) => row.client_id,
      Host: (row) => row.client_host,
    },
  );
}
