// Modal dialogs. They are outside the panels, so updates don't touch them.

import { fill, h } from "./dom.js";
import { refresh } from "./live.js";
import { button, errorNotice, form, labelled } from "./widgets.js";

const TOAST_MS = 6_000;

/** Opens a dialog. It stays open and shows the error if `act` fails. */
export function ask({ title, text, input, verb, isDangerous }, act) {
  const problem = h("div", { role: "alert" });
  const confirm = h("button", { class: isDangerous ? "danger" : "primary" }, verb);
  async function submit(values) {
    confirm.disabled = true;
    try {
      await act(values);
      dialog.close();
    } catch (error) {
      const shown = errorNotice(error, !error.isFinal && "The change may have been made. Check the list.");
      if (dialog.open) fill(problem, shown);
      else toast(shown);
    }
    confirm.disabled = false;
  }
  const buttons = h(
    "footer",
    {},
    button("Close", () => dialog.close()),
    confirm,
  );
  const content = form({}, submit, h("h2", {}, title), h("p", {}, text), input, problem, buttons);
  const dialog = h("dialog", { "aria-label": title, onclose: () => dialog.remove() }, content);
  document.body.append(dialog);
  dialog.showModal();
}

/** Asks for a confirmation and a reason. `act` gets the reason, and returns a description of the result. */
export function confirmChange(question, act) {
  const input = h("input", { name: "reason", required: true, pattern: ".*\\S.*" });
  askChange({ ...question, input: labelled("Reason, for the audit log", input) }, ({ reason }) =>
    act(reason),
  );
}

/** Opens a dialog for a change. `act` gets the named inputs, and returns a description of the result. */
export function askChange(question, act) {
  ask(question, async (values) => {
    toast(await act(values));
    refresh();
  });
}

function toast(content) {
  const element = h("div", {}, content);
  fill(document.querySelector("#toast"), element);
  setTimeout(() => element.remove(), TOAST_MS);
}
