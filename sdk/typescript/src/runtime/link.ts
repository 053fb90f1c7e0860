// The frames of the worker protocol.

import { packFrame, unpack } from "./msgpack.js";

/** A message of the protocol: its name, and then its arguments. */
export type Message = [name: string, ...values: unknown[]];

const LENGTH_BYTES = 4;

/** Collects outgoing messages into frames, and splits incoming bytes into messages. */
export class Link {
  private outgoing: Message[] = [];
  private chunks: Buffer[] = [];
  private bufferedBytes = 0;
  /** The size at which `chunks` can have a whole frame. Until then, they are not joined. */
  private neededBytes = LENGTH_BYTES;

  constructor(private readonly write: (frame: Uint8Array) => void) {}

  send(message: Message): void {
    this.outgoing.push(message);
  }

  flush(): void {
    if (this.outgoing.length === 0) return;
    const messages = this.outgoing;
    this.outgoing = [];
    this.write(packFrame(messages));
  }

  /** Returns the messages of all frames that this chunk completes. */
  receive(chunk: Buffer): Message[] {
    this.chunks.push(chunk);
    this.bufferedBytes += chunk.length;
    if (this.bufferedBytes < this.neededBytes) return [];
    let rest = this.chunks.length === 1 ? chunk : Buffer.concat(this.chunks);
    let messages: Message[] = [];
    for (;;) {
      this.neededBytes = LENGTH_BYTES + (rest.length < LENGTH_BYTES ? 0 : rest.readUInt32BE(0));
      if (rest.length < this.neededBytes) break;
      messages = messages.concat(unpack(rest.subarray(LENGTH_BYTES, this.neededBytes)) as Message[]);
      rest = rest.subarray(this.neededBytes);
    }
    this.chunks = rest.length > 0 ? [rest] : [];
    this.bufferedBytes = rest.length;
    return messages;
  }
}
