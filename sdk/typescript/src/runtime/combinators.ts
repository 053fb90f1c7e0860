// Tells the current run how its handler combines promises, which the promises themselves can't see.
//
// Outside of a handler, the replacements only call the original functions.

import { observer } from "../observer.js";

type Combinator = (this: unknown, values: Iterable<unknown>) => Promise<unknown>;

let isWatching = false;

export function watchCombinators(): void {
  if (isWatching) return;
  isWatching = true;
  const combinators = Promise as unknown as Record<"all" | "any" | "race", Combinator>;
  const { all, any, race } = combinators;
  const racing = (original: Combinator): Combinator =>
    function (values) {
      observer.current?.onRace();
      return original.call(this, values);
    };
  combinators.any = racing(any);
  combinators.race = racing(race);
  combinators.all = function (values) {
    const gathered = all.call(this, values);
    return (this === Promise && observer.current?.onAll(gathered)) || gathered;
  };
}
