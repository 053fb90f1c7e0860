/** The messages that a streaming method has for a client after the client's cursor. */
export class Updates<Message> {
  /** The messages, each after its cursor. */
  readonly messages: [cursor: string | null, message: Message][] = [];
  /** @internal */
  isEnd = false;
  /** @internal `ctx.follow` has left items for the next run. */
  hasMore = false;

  /** Sends the message whenever it differs from the client's last one. States in between may be skipped. */
  static latest<Message>(message: Message): Updates<Message> {
    const updates = new Updates<Message>();
    updates.messages.push([null, message]);
    return updates;
  }

  /** Appends a message. A run that gets `cursor` must return only the messages after this one. */
  push(cursor: string | number | bigint, message: Message): this {
    this.messages.push([String(cursor), message]);
    return this;
  }

  /** Ends the stream after these messages. After `ctx.follow`, it ends once the whole list is sent. */
  end(): this {
    this.isEnd = true;
    return this;
  }
}
