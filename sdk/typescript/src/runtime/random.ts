// The random numbers of a turn, which are the same as in Rust.

import { hash } from "node:crypto";

const BLOCK_BYTES = 128;

/** Returns the numbers of 64 bits that follow from a seed. A seed of 8 bytes has no secret. */
export function numbersOf(seed: Buffer): Iterator<bigint, never> {
  return seed.length === 8 ? splitMix(seed.readBigUInt64BE()) : shake(seed);
}

function* shake(seed: Buffer): Generator<bigint, never> {
  const input = Buffer.concat([seed, Buffer.alloc(8)]);
  for (let position = 0n; ; position++) {
    input.writeBigUInt64BE(position, seed.length);
    const block = hash("shake256", input, { outputEncoding: "buffer", outputLength: BLOCK_BYTES });
    for (let offset = 0; offset < BLOCK_BYTES; offset += 8) yield block.readBigUInt64BE(offset);
  }
}

function* splitMix(seed: bigint): Generator<bigint, never> {
  for (let position = 1n; ; position++) {
    let mixed = BigInt.asUintN(64, seed + position * 0x9e3779b97f4a7c15n);
    mixed = BigInt.asUintN(64, (mixed ^ (mixed >> 30n)) * 0xbf58476d1ce4e5b9n);
    mixed = BigInt.asUintN(64, (mixed ^ (mixed >> 27n)) * 0x94d049bb133111ebn);
    yield mixed ^ (mixed >> 31n);
  }
}
