// Event sourcing within one run.

import type { EventSourced } from "../declarations.js";
import { problemOf } from "../schema/conversion.js";
import { read } from "../schema/read.js";
import { unpack } from "./msgpack.js";
import { decodeItem, decodeMessage, encodeItem, encodeMessage, unreadable } from "./payloads.js";
import type { Run } from "./run.js";

export type StoredEvent = [timeMs: number, event: Uint8Array];

/** The number of events that a fold holds in memory. */
const FOLD_PAGE_EVENTS = 256;

export class History {
  /** The end of the last `state` or `emit`. Each takes several rounds, so they run one at a time. */
  private last: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly run: Run,
    private readonly source: EventSourced,
  ) {}

  state(): Promise<unknown> {
    return this.enqueue(() => this.load());
  }

  emit(event: unknown, isRestart: boolean): Promise<unknown> {
    const { eventType, stateType } = this.source;
    const payload = encodeMessage(eventType, event, "the event");
    return this.enqueue(async () => {
      const before = isRestart ? this.source.initial() : await this.load();
      // `apply` gets the event as a later fold will: with its defaults, and without unknown fields.
      const after = this.apply(before, decodeMessage(eventType, payload, "the event"));
      const state = encodeItem(stateType, after, "the state");
      this.run.effect(["emit", payload, state, isRestart]);
      return after;
    });
  }

  events(start: number, end: number): Promise<{ timeMs: number; event: unknown }[]> {
    return this.run.ask(["events", start, end], (stored: StoredEvent[]) =>
      decodeEvents(this.source, stored, start),
    );
  }

  private enqueue(work: () => Promise<unknown>): Promise<unknown> {
    const done = this.last.then(work, work);
    this.last = done;
    // The next piece of work handles a rejection of `done`, which must not hide it from the handler's turn.
    return done.then();
  }

  private async load(): Promise<unknown> {
    const { stateType } = this.source;
    const [stored, count] = await this.run.ask<[Uint8Array | null, number]>(["state"]);
    try {
      if (stored) return decodeItem(stateType, stored, "the state");
    } catch {
      // The events have the same information.
    }
    let state = this.source.initial();
    for (let start = 0; start < count; start += FOLD_PAGE_EVENTS) {
      for (const { event } of await this.events(start, start + FOLD_PAGE_EVENTS))
        state = this.apply(state, event);
    }
    if (count > 0) this.run.effect(["store_state", encodeItem(stateType, state, "the state")]);
    return state;
  }

  private apply(state: unknown, event: unknown): unknown {
    const returned = this.source.options.apply(state, event);
    return returned === undefined ? state : returned;
  }
}

/** Decodes events. Leaves out those of unknown variants, which a newer version has emitted before a rollback. */
export function decodeEvents({ eventType }: EventSourced, stored: StoredEvent[], start: number) {
  return stored.flatMap(([timeMs, payload], index) => {
    try {
      const tree = unpack(payload) as Map<string, unknown>;
      if (eventType.kind === "variants" && !eventType.variants.some(({ field }) => tree.get(field)))
        return [];
      return [{ timeMs, event: read(eventType, tree, "message") }];
    } catch (error) {
      throw unreadable(`event ${start + index} can't be decoded: ${problemOf(error)}`);
    }
  });
}
