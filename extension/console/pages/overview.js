// The health of the cluster, with its messages, servers and regions.

import { read } from "../api.js";
import { chartsPanel } from "../charts.js";
import { h } from "../dom.js";
import { count, duration, plural, size } from "../format.js";
import { panel, RARELY_MS } from "../live.js";
import { countsPanel } from "../messages.js";
import { badge, columns, detail, figures, link, muted, notice, table } from "../widgets.js";

const TONES = { live: "good", leader: "good", follower: "good", dead: "bad", silent: "bad" };
/** Dead letters are counted up to this number, because the API returns them with their requests. */
const COUNTED_MAX = 20;
/** Smaller lags are normal under load. */
const LAG_ENTRIES_MIN = 100;

export function overviewPage() {
  return [
    columns(panel("Health", health), panel("Needs a decision", decisions, RARELY_MS)),
    countsPanel(),
    chartsPanel(),
    panel("Region nodes", nodeTable),
    panel("Regions", regionTiles),
    panel("Catalog servers", catalogTable),
  ];
}

async function health() {
  const status = await read("Cluster/GetStatus");
  const counted = [
    [status.nodes_known - status.nodes_live, "region node", "not live"],
    [status.regions - status.regions_with_leader, "region", "without a leader"],
    [status.regions_under_replicated, "region", `with fewer than ${status.replicas_wanted} live replicas`],
    [status.nodes_short_of_disk, "region node", "with a nearly full disk"],
  ];
  const problems = [
    ...(status.regions === 0 ? ["the cluster has no regions yet"] : []),
    ...counted
      .filter(([number]) => number > 0)
      .map(([number, noun, text]) => `${plural(number, noun)} ${text}`),
    ...status.troubles,
  ];
  return [
    figures({
      Servers: problems.length > 0 ? badge("Impaired", "bad") : badge("Healthy", "good"),
      "Live nodes": `${status.nodes_live} of ${status.nodes_known}`,
      "Regions with a leader": `${status.regions_with_leader} of ${status.regions}`,
      "Agent types": link(status.types, "types"),
    }),
    problems.length > 0 &&
      notice(
        "bad",
        h(
          "ul",
          {},
          problems.map((text) => h("li", {}, text)),
        ),
      ),
  ];
}

async function decisions() {
  async function figure(stuck) {
    const page = await read("DeadLetters/ListDeadLetters", { stuck, page_size: COUNTED_MAX });
    const text = `${page.letters.length}${page.next_page_token ? "+" : ""}`;
    return link(page.letters.length > 0 ? badge(text, "bad") : text, "dead-letters");
  }
  return figures({ "Dead letters": await figure(false), "Stuck turns": await figure(true) });
}

const nameAmong = (nodes, id) => nodes.find((node) => node.id === id)?.name ?? "unknown node";
const stateBadge = ({ state }) => badge(state, TONES[state] ?? "warn");

async function nodeTable() {
  const nodes = (await read("Cluster/ListNodes")).nodes.filter((node) => !node.has_left);
  nodes.sort((one, other) => one.name.localeCompare(other.name, "en", { numeric: true }));
  return table(
    nodes,
    { key: (node) => node.id, none: "No region node has joined yet." },
    {
      Node: (node) => h("strong", {}, node.name),
      State: (node) => [
        stateBadge(node),
        node.is_drained && badge("drained", "warn"),
        node.state !== "live" && node.last_seen_ms && detail(`last seen ${duration(node.last_seen_ms)} ago`),
        detail(node.problem),
      ],
      Address: (node) => [node.address, detail(node.zone)],
      Leads: (node) => `${node.leaders} of ${plural(node.replicas, "region")}`,
      Memory: (node) => (Number(node.memory_bytes) > 0 ? size(node.memory_bytes) : muted("unknown")),
      Disk: disk,
    },
  );
}

function disk(node) {
  const [free, total] = [Number(node.disk_free_bytes), Number(node.disk_total_bytes)];
  if (total === 0) return muted("unknown");
  const used = h("progress", { value: total - free, max: total, "aria-label": "Used disk space" });
  return [used, `${size(free)} free of ${size(total)} `, node.disk_is_short && badge("nearly full", "bad")];
}

async function regionTiles() {
  const [{ regions }, { nodes }] = await Promise.all([
    read("Cluster/ListRegions"),
    read("Cluster/ListNodes"),
  ]);
  return h(
    "ul",
    { class: "regions" },
    regions.map((region) => regionTile(region, nodes)),
  );
}

function regionTile(region, nodes) {
  const replicas = region.replicas.map((id) => ({ id, problem: replicaProblem(region, nodes, id) }));
  const hasLeader = region.leader !== "0";
  // No agent depends on a region that waits for its first slots.
  const isEmpty = region.slots.length === 0;
  const isImpaired = !hasLeader || replicas.some(({ problem }) => problem);
  const tone = !hasLeader && !isEmpty ? "bad" : isImpaired ? "warn" : "good";
  const summary = `${plural(region.agents_active, "active agent")}, ${size(region.stored_bytes)}`;
  function replica({ id, problem }) {
    const name = nameAmong(nodes, id);
    if (problem) return badge(`${name} ${problem}`, "warn");
    return id === region.leader ? badge(`${name} leads`, "good") : badge(name);
  }
  return h(
    "li",
    { class: tone, "data-key": region.id },
    h("strong", {}, `Region ${region.id} `),
    isEmpty ? muted("no slots") : hasLeader ? muted(summary) : badge("no leader", "bad"),
    h("div", {}, replicas.map(replica)),
    region.move &&
      detail(`Moving a replica to ${nameAmong(nodes, region.move.to_node)}: ${region.move.reason}`),
    region.shift && detail(shiftText(region.shift, region.id)),
  );
}

function shiftText(shift, id) {
  const number = shift.slots.reduce((sum, { first, last }) => sum + last - first + 1, 0);
  const what =
    shift.from_region === id
      ? `Shifting ${plural(number, "slot")} to region ${shift.to_region}`
      : `Receiving ${plural(number, "slot")} from region ${shift.from_region}`;
  const received = Number(shift.received_bytes) > 0 ? `, ${size(shift.received_bytes)} so far` : "";
  return `${what}: ${shift.phase}${received}`;
}

function replicaProblem(region, nodes, id) {
  const state = nodes.find((node) => node.id === id)?.state;
  const follower = region.followers.find(({ node }) => node === id);
  if (state !== "live") return state;
  if (follower?.is_copying) return "copying";
  if (follower?.problem) return "not answering";
  return Number(follower?.lag_entries) >= LAG_ENTRIES_MIN && `${count(follower.lag_entries)} entries behind`;
}

async function catalogTable() {
  const { catalog } = await read("Cluster/GetStatus");
  return table(
    catalog,
    { key: (server) => server.id },
    {
      Address: (server) => server.address,
      State: stateBadge,
      "Applied entries": (server) => count(server.applied_index),
    },
  );
}
