// The part of the package that needs nothing of Node: declarations and the client.

export type {
  Agent,
  AgentType,
  AnyAgent,
  Call,
  Handlers,
  Implementation,
  ImplementationOptions,
  MethodOptions,
  StreamCall,
  Subscription,
} from "./agent.js";
export { agent } from "./agent.js";
export type { CallOptions, ClientOptions, RequestOptions } from "./client/client.js";
export { Client } from "./client/client.js";
export type { Condition } from "./client/conditions.js";
export type { Follower } from "./client/follower.js";
export type { Context } from "./context.js";
export type {
  ActionOutput as Output,
  Declaration,
  EventSourced,
  EventSourcedOptions,
  List,
  NamedPromise,
  PromiseType,
  Signal,
  Value,
} from "./declarations.js";
export { eventSourced, list, namedPromise, output, promise, signal, value } from "./declarations.js";
export type { Code, Outcome, RefusalOptions } from "./errors.js";
export { CallError, CODES, GridError, Refused } from "./errors.js";
export type { HttpOptions, HttpRequest, HttpResponse, HttpResult } from "./http.js";
export type {
  Action,
  ActionOptions,
  Chunk,
  Log,
  OpenPromise,
  PastEvent,
  PublishOptions,
  RecordInfo,
  Schedule,
} from "./operations.js";
export { TopicRecord } from "./record.js";
export type { Schema } from "./schema/type.js";
export { Updates } from "./updates.js";
