// The RPCs that a device can call, by name.
import type { DescMethodUnary, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import { ContactService } from "./gen/kvraft/v1/contact_pb.js";
import { GroupService } from "./gen/kvraft/v1/group_pb.js";
import { HistoryService } from "./gen/kvraft/v1/history_pb.js";
import { MediaService } from "./gen/kvraft/v1/media_pb.js";
import { MessageService } from "./gen/kvraft/v1/message_pb.js";
import { PrekeyService } from "./gen/kvraft/v1/prekey_pb.js";
import { PushService } from "./gen/kvraft/v1/push_pb.js";
import { SessionService } from "./gen/kvraft/v1/session_pb.js";
import { SettingsService } from "./gen/kvraft/v1/settings_pb.js";

type All = typeof ContactService.method &
  typeof GroupService.method &
  typeof HistoryService.method &
  typeof MediaService.method &
  typeof MessageService.method &
  typeof PrekeyService.method &
  typeof PushService.method &
  typeof SessionService.method &
  typeof SettingsService.method;
type Unary = { [K in keyof All as All[K]["methodKind"] extends "unary" ? Capitalize<K> : never]: All[K] };

/** The name of an RPC that a device can call, such as `"ListDevices"`. */
export type Method = keyof Unary;
/** The request of an RPC, as a Protobuf-ES initializer. */
export type RequestOf<M extends Method> = MessageInitShape<Unary[M]["input"]>;
/** The response of an RPC, as a Protobuf-ES message. */
export type ResponseOf<M extends Method> = MessageShape<Unary[M]["output"]>;

const SERVICES = [
  ContactService,
  GroupService,
  HistoryService,
  MediaService,
  MessageService,
  PrekeyService,
  PushService,
  SessionService,
  SettingsService,
];

export const METHODS = new Map(
  SERVICES.flatMap(({ methods }) => methods)
    .filter(({ methodKind }) => methodKind === "unary")
    .map((method) => [method.name, method as DescMethodUnary]),
);

/** `MethodOptions.IdempotencyLevel`, whose module would enlarge the bundle. */
const NO_SIDE_EFFECTS = 1;

export const isWrite = (method: Method) => METHODS.get(method)?.idempotency !== NO_SIDE_EFFECTS;
