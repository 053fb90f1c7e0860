// The indexes of an agent type.

import { read } from "./api.js";
import { h } from "./dom.js";
import { plural } from "./format.js";
import { panel } from "./live.js";
import { badge, detail, table } from "./widgets.js";

export function indexesPanel(type) {
  const cells = {
    Value: ({ path }) => h("code", {}, path),
    State: stateOf,
    Origin: ({ is_declared }) => (is_declared ? "declared by the type" : "created by an operator"),
  };
  const none = "This type has no indexes. Create one with 'afdg index create'.";
  return panel("Indexes", async () => {
    const { indexes } = await read("Indexes/ListIndexes", { type });
    return table(indexes, { key: ({ path }) => path, none }, cells);
  });
}

function stateOf({ regions_built, regions, silent_regions }) {
  const isSilent = silent_regions.length > 0;
  if (!isSilent && regions_built === regions) return badge("ready", "good");
  return [
    badge(isSilent ? "unknown" : "building", "warn"),
    detail(`built in ${regions_built} of ${plural(regions, "region")}`),
  ];
}
