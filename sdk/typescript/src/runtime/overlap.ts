// The calls, actions and waits of a run whose results come as they end.

import type { Message } from "./link.js";
import type { Result } from "./payloads.js";

export interface Question {
  readonly operation: Message;
  /** The result, if the worker knows it without the node. */
  readonly known: Result | undefined;
  readonly decode: (value: never) => unknown;
  readonly resolve: (value: never) => void;
  readonly reject: (error: unknown) => void;
}

function isJob([name]: Message): boolean {
  return name === "call" || name === "run";
}

/** Returns `true` for a call, an action or a wait. */
export function mayOverlap(operation: Message): boolean {
  return isJob(operation) || operation[0] === "wait" || operation[0] === "wait_first";
}

/**
 * The questions that have begun and have no result.
 *
 * `Promise.all` passes on its first error at once. A handler that then undoes its other branches must know
 * their results. So such an error is held back until the running calls and actions have ended.
 */
export class Overlap {
  /** The handler has awaited the first of several promises, so it may leave the others behind. */
  hasRaced = false;
  /** The handler has returned before one of its calls or actions. */
  hasLingered = false;
  readonly open = new Map<number, Question>();
  private count = 0;
  private jobs = 0;
  private readonly ended: [Question, Result][] = [];
  private readonly held: (() => void)[] = [];
  private hasEndedWait = false;

  get hasJobs(): boolean {
    return this.jobs > 0;
  }

  /** Whether results or errors can be passed on now. A timer must fire even if a call takes for ever. */
  get isReady(): boolean {
    return this.held.length === 0 ? this.ended.length > 0 : !this.hasJobs || this.hasEndedWait;
  }

  begin(question: Question): void {
    this.open.set(this.count++, question);
    if (isJob(question.operation)) this.jobs++;
  }

  /** Forgets an open wait, and returns its number. */
  withdraw(wait: Message): number | undefined {
    const [number] = [...this.open].find(([, { operation }]) => operation === wait) ?? [];
    if (number !== undefined) this.open.delete(number);
    return number;
  }

  receive(ended: [number: number, result: Result][]): void {
    for (const [number, result] of ended) {
      const question = this.open.get(number);
      if (!question) continue;
      this.open.delete(number);
      this.ended.push([question, result]);
      if (isJob(question.operation)) this.jobs--;
      else this.hasEndedWait = this.held.length > 0;
    }
  }

  hold(release: () => void): void {
    if (this.hasJobs) this.held.push(release);
    else release();
  }

  /** Passes on the results, or else the errors that were held back. */
  deliver(answer: (question: Question, result: Result) => void): void {
    if (!this.isReady) return;
    if (this.ended.length > 0) {
      for (const [question, result] of this.ended.splice(0)) answer(question, result);
      return;
    }
    this.hasEndedWait = false;
    for (const release of this.held.splice(0)) release();
  }
}
