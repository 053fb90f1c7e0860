// A wait for a signal, which takes no value while nobody looks at it.
//
// A promise can't be cancelled. So the loser of a `Promise.race` would take the next value, and nobody would get it.

/** Begins the wait. `withdraw` ends it without a result, and returns `false` if it is too late for that. */
type Begin<T> = () => { result: Promise<T>; withdraw: () => boolean };

export class SignalWait<T> implements Promise<T> {
  readonly [Symbol.toStringTag] = "Promise";
  /** Absent while the wait is withdrawn. */
  private current: ReturnType<Begin<T>> | undefined;
  /** The undecided races and the other code that await the result. */
  private watchers = 0;

  constructor(private readonly begin: Begin<T>) {
    this.current = begin();
  }

  /** Returns the result for a race, or for anyone who never leaves. */
  watch(): Promise<T> {
    this.watchers++;
    this.current ??= this.begin();
    return this.current.result;
  }

  /** Tells that a race is decided. */
  leave(): void {
    if (--this.watchers === 0 && this.current?.withdraw()) this.current = undefined;
  }

  // biome-ignore lint/suspicious/noThenProperty: this class is a promise.
  then<A = T, B = never>(
    onValue?: ((value: T) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    return this.watch().then(onValue, onError);
  }

  catch<B = never>(onError?: ((error: unknown) => B | PromiseLike<B>) | null): Promise<T | B> {
    return this.watch().catch(onError);
  }

  finally(onEnd?: (() => void) | null): Promise<T> {
    return this.watch().finally(onEnd);
  }
}
