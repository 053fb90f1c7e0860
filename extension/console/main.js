// Shows the page that the URL names, as `#PAGE?PARAMETERS`. Opening a URL never changes the grid.

import { clearCache, read, setToken, token } from "./api.js";
import { ask } from "./dialogs.js";
import { fill, h, visible } from "./dom.js";
import { refresh } from "./live.js";
import { activityPage } from "./pages/activity.js";
import { agentPage } from "./pages/agent.js";
import { appPage, appsPage } from "./pages/apps.js";
import { auditPage } from "./pages/audit.js";
import { deadLettersPage } from "./pages/dead-letters.js";
import { groupPage } from "./pages/groups.js";
import { logsPage } from "./pages/logs.js";
import { messagePage } from "./pages/message.js";
import { messagesPage } from "./pages/messages.js";
import { overviewPage } from "./pages/overview.js";
import { schedulesPage } from "./pages/schedules.js";
import { subscriptionPage, subscriptionsPage } from "./pages/subscriptions.js";
import { topicPage, topicsPage } from "./pages/topics.js";
import { typePage, typesPage } from "./pages/types.js";
import { waitsPage } from "./pages/waits.js";
import { button, href, labelled, muted, withVisibleSpaces } from "./widgets.js";

/** A page with a `parent` is not in the menu. It needs a parameter with the page's name, which is its title. */
const PAGES = [
  { name: "overview", title: "Overview", render: overviewPage },
  { name: "types", title: "Agents", render: typesPage },
  { name: "type", parent: "types", render: typePage },
  { name: "agent", parent: "types", render: agentPage },
  { name: "messages", title: "Messages", render: messagesPage },
  { name: "message", parent: "messages", render: messagePage },
  { name: "apps", title: "Apps", render: appsPage },
  { name: "app", parent: "apps", render: appPage },
  { name: "topics", title: "Topics", render: topicsPage },
  { name: "topic", parent: "topics", render: topicPage },
  { name: "group", parent: "topics", render: groupPage },
  { name: "subscriptions", title: "Subscriptions", render: subscriptionsPage },
  { name: "subscription", parent: "subscriptions", render: subscriptionPage },
  { name: "activity", title: "Activity", render: activityPage },
  { name: "logs", title: "Logs", render: logsPage },
  { name: "waits", title: "Waits", render: waitsPage },
  { name: "schedules", title: "Schedules", render: schedulesPage },
  { name: "dead-letters", title: "Dead letters", render: deadLettersPage },
  { name: "audit", title: "Audit log", render: auditPage },
];

const main = document.querySelector("main");

function showPage() {
  const [name, ...query] = location.hash.slice(1).split("?");
  const parameters = Object.fromEntries(new URLSearchParams(query.join("?")));
  const page = PAGES.find((page) => page.name === name && (page.title || parameters[name])) ?? PAGES[0];
  const current = page.parent ?? page.name;
  const entry = ({ name, title }) =>
    title && h("a", { href: href(name), "aria-current": name === current && "page" }, title);
  const title = page.title ?? parameters[name];
  document.title = visible(`${title} · AFDG`);
  document.querySelector("dialog")?.close();
  clearCache();
  fill(document.querySelector("nav"), PAGES.map(entry));
  fill(main, h("h1", {}, withVisibleSpaces(title)), page.render(parameters));
}

async function showSession() {
  const session = document.querySelector("#session");
  fill(session, token() ? button("Sign out", () => setToken("")) : button("Sign in", signIn));
  const rules = await read("Cluster/ListRules").catch((error) => ({
    identity: error.isDenial ? "no access" : "",
  }));
  session.prepend(muted(rules.identity));
}

function signIn() {
  const input = h("input", { name: "token", type: "password", required: true, pattern: " *[!-~]+ *" });
  const text = "Enter a token from 'afdg token', or a JSON web token. Only this tab keeps it.";
  ask({ title: "Sign in", text, input: labelled("Token", input), verb: "Sign in" }, (values) =>
    setToken(values.token.trim()),
  );
}

addEventListener("hashchange", () => {
  showPage();
  main.focus();
  scrollTo(0, 0);
});
document.addEventListener("visibilitychange", refresh);
showPage();
showSession();
