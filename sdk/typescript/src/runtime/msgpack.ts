// MessagePack without extension types. General libraries round large integers, or write them as floats.

import { Float, Mismatch } from "../schema/conversion.js";

const BUFFER_BYTES = 64 * 1024;
/** Up to this length, a loop over ASCII is faster than a call into the runtime. */
const SHORT_TEXT_MAX = 24;
const DEPTH_MAX = 512;

let out = Buffer.allocUnsafeSlow(BUFFER_BYTES);
let end = 0;

/** Encodes primitives, floats, bytes, arrays, `Map`s and plain objects. `undefined` becomes nil. */
export function pack(tree: unknown): Uint8Array {
  end = 0;
  packValue(tree);
  return take();
}

/** Like `pack`, but begins with the length in four bytes. */
export function packFrame(messages: unknown[]): Uint8Array {
  end = 4;
  packValue(messages);
  out.writeUInt32BE(end - 4, 0);
  return take();
}

/** Decodes the first value. Maps become `Map`s, and integers of more than 53 bits become bigints. */
export function unpack(bytes: Uint8Array): unknown {
  const buffer = Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  return new Unpacker(buffer).value(0);
}

function take(): Uint8Array {
  const bytes = Buffer.allocUnsafe(end);
  if (end > SHORT_TEXT_MAX) out.copy(bytes, 0, 0, end);
  else for (let index = 0; index < end; index++) bytes[index] = out[index] as number;
  if (out.length > BUFFER_BYTES) out = Buffer.allocUnsafeSlow(BUFFER_BYTES);
  return bytes;
}

function reserve(bytes: number): void {
  if (end + bytes <= out.length) return;
  const larger = Buffer.allocUnsafeSlow(2 * (end + bytes));
  out.copy(larger, 0, 0, end);
  out = larger;
}

function packValue(tree: unknown): void {
  // Enough for any number, and for the head of any other value.
  reserve(9);
  if (typeof tree === "string") packText(tree);
  else if (typeof tree === "number") packNumber(tree);
  else if (tree === undefined || tree === null) out[end++] = 0xc0;
  else if (typeof tree === "boolean") out[end++] = tree ? 0xc3 : 0xc2;
  else if (typeof tree === "bigint") packBigint(tree);
  else if (Array.isArray(tree)) {
    packCount(tree.length, 0x90, 0xdc);
    for (const item of tree) packValue(item);
  } else if (ArrayBuffer.isView(tree)) {
    packUnsigned(tree.byteLength, 0xc4);
    reserve(tree.byteLength);
    out.set(tree as Uint8Array, end);
    end += tree.byteLength;
  } else if (tree instanceof Float) packFloat(tree.value);
  else {
    const entries = tree instanceof Map ? tree : new Map(Object.entries(tree));
    packCount(entries.size, 0x80, 0xde);
    for (const [key, value] of entries) {
      packValue(key);
      packValue(value);
    }
  }
}

function packNumber(number: number): void {
  if (!Number.isSafeInteger(number)) packFloat(number);
  else if (number >= -32 && number < 128) out[end++] = number & 0xff;
  else if (number >= 2 ** 32 || number < -(2 ** 31)) packWide(BigInt(number));
  else if (number > 0) packUnsigned(number, 0xcc);
  else {
    const power = number >= -(2 ** 7) ? 0 : number >= -(2 ** 15) ? 1 : 2;
    out[end++] = 0xd0 + power;
    end = out.writeIntBE(number, end, 2 ** power);
  }
}

function packBigint(number: bigint): void {
  if (Number.isSafeInteger(Number(number))) packNumber(Number(number));
  else packWide(number);
}

function packWide(number: bigint): void {
  out[end++] = number < 0n ? 0xd3 : 0xcf;
  end = number < 0n ? out.writeBigInt64BE(number, end) : out.writeBigUInt64BE(number, end);
}

function packFloat(number: number): void {
  out[end++] = 0xcb;
  end = out.writeDoubleBE(number, end);
}

/** Writes a number in 1, 2 or 4 bytes. `marker` is that of 1 byte, and the two others follow it. */
function packUnsigned(number: number, marker: number): void {
  const power = number < 2 ** 8 ? 0 : number < 2 ** 16 ? 1 : 2;
  out[end++] = marker + power;
  end = out.writeUIntBE(number, end, 1 << power);
}

function packCount(count: number, fixed: number, marker16: number): void {
  if (count < 16) out[end++] = fixed + count;
  else if (count < 2 ** 16) end = out.writeUInt16BE(count, out.writeUInt8(marker16, end));
  else end = out.writeUInt32BE(count, out.writeUInt8(marker16 + 1, end));
}

function packText(text: string): void {
  if (text.length <= SHORT_TEXT_MAX) {
    reserve(1 + text.length);
    let index = 0;
    for (; index < text.length && text.charCodeAt(index) < 0x80; index++) {
      out[end + 1 + index] = text.charCodeAt(index);
    }
    if (index === text.length) {
      out[end] = 0xa0 + index;
      end += 1 + index;
      return;
    }
  }
  const length = Buffer.byteLength(text);
  if (length < 32) out[end++] = 0xa0 + length;
  else packUnsigned(length, 0xd9);
  reserve(length);
  end += out.write(text, end);
}

class Unpacker {
  private position = 0;

  constructor(private readonly bytes: Buffer) {}

  value(depth: number): unknown {
    if (depth > DEPTH_MAX) throw new Mismatch(`it has more than ${DEPTH_MAX} levels`);
    const { bytes } = this;
    const marker = bytes[this.skip(1)] as number;
    if (marker < 0x80) return marker;
    if (marker < 0x90) return this.map(marker - 0x80, depth);
    if (marker < 0xa0) return this.list(marker - 0x90, depth);
    if (marker < 0xc0) return this.text(marker - 0xa0);
    if (marker >= 0xe0) return marker - 0x100;
    switch (marker) {
      case 0xc0:
        return null;
      case 0xc2:
      case 0xc3:
        return marker === 0xc3;
      case 0xc4:
      case 0xc5:
      case 0xc6:
        return bytes.subarray(this.skip(this.unsigned(1 << (marker - 0xc4))), this.position);
      case 0xca:
        return bytes.readFloatBE(this.skip(4));
      case 0xcb:
        return bytes.readDoubleBE(this.skip(8));
      case 0xcc:
      case 0xcd:
      case 0xce:
        return this.unsigned(1 << (marker - 0xcc));
      case 0xd0:
      case 0xd1:
      case 0xd2:
        return bytes.readIntBE(this.skip(1 << (marker - 0xd0)), 1 << (marker - 0xd0));
      case 0xcf:
      case 0xd3:
        return this.wide(marker === 0xd3);
      case 0xd9:
      case 0xda:
      case 0xdb:
        return this.text(this.unsigned(1 << (marker - 0xd9)));
      case 0xdc:
      case 0xdd:
        return this.list(this.unsigned(2 << (marker - 0xdc)), depth);
      case 0xde:
      case 0xdf:
        return this.map(this.unsigned(2 << (marker - 0xde)), depth);
      default:
        throw new Mismatch(`it has an extension type of MessagePack (0x${marker.toString(16)})`);
    }
  }

  /** Moves past some bytes, and returns where they begin. */
  private skip(length: number): number {
    this.position += length;
    if (this.position > this.bytes.length) throw new Mismatch("it ends too early");
    return this.position - length;
  }

  private unsigned(width: number): number {
    return this.bytes.readUIntBE(this.skip(width), width);
  }

  private wide(isSigned: boolean): number | bigint {
    const start = this.skip(8);
    const high = isSigned ? this.bytes.readInt32BE(start) : this.bytes.readUInt32BE(start);
    const low = this.bytes.readUInt32BE(start + 4);
    const number = high * 2 ** 32 + low;
    return Number.isSafeInteger(number) ? number : (BigInt(high) << 32n) + BigInt(low);
  }

  private text(length: number): string {
    const start = this.skip(length);
    if (length <= SHORT_TEXT_MAX / 2) {
      let text = "";
      for (let index = start; index < this.position && (this.bytes[index] as number) < 0x80; index++) {
        text += String.fromCharCode(this.bytes[index] as number);
      }
      if (text.length === length) return text;
    }
    return this.bytes.toString("utf8", start, this.position);
  }

  private list(length: number, depth: number): unknown[] {
    const list = [];
    for (let index = 0; index < length; index++) list.push(this.value(depth + 1));
    return list;
  }

  private map(size: number, depth: number): Map<unknown, unknown> {
    const map = new Map();
    for (let index = 0; index < size; index++) map.set(this.value(depth + 1), this.value(depth + 1));
    return map;
  }
}
