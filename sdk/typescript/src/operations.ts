// The arguments and results of the context's operations.

import type { ActionOutput } from "./declarations.js";
import type { Input, Schema } from "./schema/type.js";

/** The code of an action. It can run twice, so pass the key to the service that it calls. */
export type Action<T> = (
  idempotencyKey: string,
  details: {
    /** From 1. */
    attempt: number;
    /** Aborts at the attempt's time limit, and when the turn ends. */
    signal: AbortSignal;
    /** The header that continues the message's trace, if the message is traced. */
    traceparent?: string;
    /** Passes a chunk to the streams that follow the output. Does nothing once the attempt has ended. */
    emit: <S extends Schema>(output: ActionOutput<S>, value: Input<S>) => void;
  },
) => T | PromiseLike<T>;

export interface ActionOptions {
  /** The default is 1. A final refusal ends the attempts. */
  attempts?: number;
  /** The pause after the first failure, by default 100 ms. It doubles up to `backoffMaxMs`, by default 10 s. */
  backoffFirstMs?: number;
  backoffMaxMs?: number;
  /** The limit of each attempt, by default 60 s. */
  timeoutMs?: number;
  /** Each attempt waits for a permit of the limit with this name: see `afdg limit set`. */
  limit?: string;
  /** With `false`, the action runs whenever the handler does. For computations and read-only methods. */
  record?: boolean;
}

/** A value that an action has emitted to an output. */
export interface Chunk<T> {
  value: T;
  /** The name of the action. */
  action: string;
  /** The chunk begins an attempt. A client should discard what it has got from earlier attempts. */
  isFirst: boolean;
}

/** A period, or a cron expression with an IANA time zone. */
export type Schedule = ({ everyMs: number } | { cron: string; zone: string }) & {
  /** What happens to due times that were missed. The default is `once`. */
  missed?: "once" | "all" | "skip";
  start?: Date | number;
  until?: Date | number;
};

export interface PublishOptions {
  /** The record's key, instead of the agent's. Its hash selects the partition, as in Kafka's Java client. */
  key?: string | Uint8Array;
}

/** The position and the time of a record. */
export interface RecordInfo {
  topic: string;
  partition: number;
  offset: number;
  timeMs: number;
}

export interface PastEvent<Event> {
  /** The time of the turn that has emitted the event. */
  timeMs: number;
  event: Event;
}

declare const VALUE: unique symbol;

/** A result that an outside system provides later. */
export interface OpenPromise<T = unknown> {
  /** The id for `POST /promises/ID` and `afdg complete`. It is not a secret. */
  readonly id: string;
  readonly [VALUE]: T;
}

export type Log = Record<"debug" | "info" | "warn" | "error", (...parts: unknown[]) => void>;
