// Tells the current run how its handler combines promises, which the promises themselves can't see.
//
// Outside of a handler, the replacements only call the original functions.

import { observer } from "../observer.js";
import { SignalWait } from "./signal-wait.js";

type Combinator = (this: unknown, values: Iterable<unknown>) => Promise<unknown>;

let isWatching = false;

export function watchCombinators(): void {
  if (isWatching) return;
  isWatching = true;
  const combinators = Promise as unknown as Record<"all" | "any" | "race", Combinator>;
  const { all, any, race } = combinators;
  const racing = (original: Combinator): Combinator =>
    function (values) {
      if (!observer.current) return original.call(this, values);
      observer.current.onRace();
      const racers = [...values];
      const waits = racers.filter((one) => one instanceof SignalWait);
      const first = original.call(
        this,
        racers.map((one) => (one instanceof SignalWait ? one.watch() : one)),
      );
      if (waits.length === 0) return first;
      return first.finally(() => {
        for (const wait of waits) wait.leave();
      });
    };
  combinators.any = racing(any);
  combinators.race = racing(race);
  combinators.all = function (values) {
    const gathered = all.call(this, values);
    return (this === Promise && observer.current?.onAll(gathered)) || gathered;
  };
}
