// Describes where items have times, so that SQL compares them by value.

import { partsOf, type Type, walk } from "../schema/type.js";

interface StoredShape {
  format: string;
  parts: [name: string, index: number][];
}

/** Returns the types that lead to times. The parts of the first one are the entities. */
export function storedShapes(entities: [key: string, type: Type][]): StoredShape[] {
  const outermost: StoredShape = { format: "", parts: [] };
  const shapes = [outermost];
  const indexes = new Map<Type, number>();
  const add = (shape: StoredShape, name: string, type: Type): void => {
    if (!walk(type).some(isTime)) return;
    const parts = partsOf(type);
    // The options of a union are all at its own position.
    if (parts.some(([step]) => step === undefined)) {
      for (const [, option] of parts) add(shape, name, option);
      return;
    }
    if (!indexes.has(type)) {
      const own: StoredShape = { format: isTime(type) ? "time" : "", parts: [] };
      indexes.set(type, shapes.push(own) - 1);
      for (const [step = "", part] of parts) add(own, step, part);
    }
    shape.parts.push([name, indexes.get(type) as number]);
  };
  for (const [key, type] of entities) add(outermost, key, type);
  return indexes.size > 0 ? shapes : [];
}

function isTime(type: Type): boolean {
  return type.kind === "date" || type.kind === "timeText";
}
