// The package in Node. Bundlers for browsers take browser.ts instead.

export * from "./browser.js";
export type { FailedSend, TestGridOptions, TestRecord, TestStream } from "./testing/grid.js";
export { TestGrid, testGrid } from "./testing/grid.js";
