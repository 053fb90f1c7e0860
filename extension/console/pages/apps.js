// The list of apps, and the page of one app with its releases.

import { advance, change, read } from "../api.js";
import { confirmChange } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { count, size } from "../format.js";
import { panel, refresh } from "../live.js";
import { logPreview } from "../logs.js";
import { badge, button, detail, link, muted, table, timeOf } from "../widgets.js";

const NODE_STATES = {
  STATE_UNSPECIFIED: ["down", "warn"],
  STATE_LOADING: ["loading", "warn"],
  STATE_STORED: ["stored", "plain"],
  STATE_RUNNING: ["running", "good"],
  STATE_FAILED: ["failed", "bad"],
};
const STEP_PAUSE_MS = 100;

export function appsPage() {
  return panel("Apps", appTable);
}

export function appPage({ app }) {
  return [panel("Releases", () => releaseTable(app)), logPreview({ app })];
}

async function appTable() {
  const { apps } = await read("Apps/ListApps");
  return table(
    apps.map((app) => ({ ...app, release: app.releases.find(({ number }) => number === app.current) })),
    { key: (app) => app.name, none: "There are no apps that you may see. 'afdg deploy' makes one." },
    {
      App: ({ name }) => link(name, "app", { app: name }),
      Release: ({ current, deploying }) => [
        current > 0 && String(current),
        deploying > 0 && detail(`deploying ${deploying}`),
      ],
      Types: ({ release }) => release?.types.map((type) => h("div", {}, link(type, "type", { type }))),
      Deployed: ({ release }) => release && origin(release),
    },
  );
}

async function releaseTable(name) {
  const { app } = await read("Apps/DescribeApp", { app: name });
  const isSettled = ({ number }) => number !== app.current && number !== app.deploying;
  return table(
    app.releases.toReversed(),
    { key: (release) => `${release.number} ${release.at_ms}` },
    {
      Release: ({ number, bytes }) => [
        h("strong", {}, `${number} `),
        number === app.current && badge("current", "good"),
        number === app.deploying && badge("deploying", "warn"),
        detail(size(bytes)),
      ],
      Deployed: origin,
      Nodes: ({ nodes }) => nodeStates(nodes),
      "Waiting messages": ({ waiting_messages }) =>
        waiting_messages === undefined ? muted("unknown") : count(waiting_messages),
      Actions: (release) =>
        isSettled(release) && [
          button("Roll back", () => rollBack(name, release.number)),
          " ",
          button("Retire", () => retire(name, release.number)),
        ],
    },
  );
}

const origin = ({ at_ms, actor, reason }) => [timeOf(at_ms), detail(`${actor}: ${reason}`)];

/** Shows each problem once, since all nodes often have the same. */
function nodeStates(nodes) {
  const problems = new Set(nodes.map(({ problem }) => problem).filter(Boolean));
  return [
    nodes.map(({ node, state }) => badge(`${node} ${NODE_STATES[state][0]}`, NODE_STATES[state][1])),
    [...problems].map((problem) => h("pre", { tabindex: 0 }, problem)),
  ];
}

function rollBack(app, release) {
  const progress = h("span", { role: "status" });
  const text = [
    `New messages of ${app} go to release ${release}, if it can read today's data. `,
    "Turns and workflows finish on the release that has begun them. ",
    progress,
  ];
  confirmChange({ title: `Roll back to release ${release}?`, text, verb: "Roll back" }, async (reason) => {
    const { deployment } = await change("Apps/OpenDeployment", { app, release, reason });
    refresh();
    for (;;) {
      const { phase, nodes, findings, obstacle } = await advance({ app, deployment });
      const loading = nodes.filter(({ state }) => state === "STATE_LOADING").map(({ node }) => node);
      fill(progress, loading.length > 0 ? `Loading on ${loading.join(", ")}.` : obstacle);
      if (phase === "PHASE_DONE") return `Release ${release} is current.`;
      if (phase === "PHASE_FAILED") throw refusal(findings, nodes);
      await new Promise((resolve) => setTimeout(resolve, STEP_PAUSE_MS));
    }
  });
}

function retire(app, release) {
  const text = `Release ${release} of ${app} is deleted. Its waiting messages continue with the current code.`;
  confirmChange(
    { title: `Retire release ${release}?`, text, verb: "Retire", isDangerous: true },
    async (reason) => {
      const { is_retired, findings } = await change("Apps/RetireRelease", { app, release, reason });
      if (!is_retired) throw refusal(findings, []);
      return `Retired release ${release}.`;
    },
  );
}

function refusal(findings, nodes) {
  const causes = [
    ...findings.flatMap(({ type, errors }) => errors.map((error) => `${type}: ${error}`)),
    ...nodes.filter(({ problem }) => problem).map(({ node, problem }) => `${node}: ${problem}`),
  ];
  return Object.assign(new Error(`Nothing has changed. ${causes.join("; ")}`), { isFinal: true });
}
