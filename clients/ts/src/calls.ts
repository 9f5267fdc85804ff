import {
  clone,
  create,
  type DescMessage,
  type DescMethodUnary,
  type Message,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { type Consistency, type ResponseHeader, ResponseHeaderSchema } from "./gen/kvraft/v1/common_pb.js";
import { GetRequestSchema, type KeyValue } from "./gen/kvraft/v1/kv_pb.js";
import { type ReadResult, WriteCommandSchema, type WriteResult } from "./gen/kvraft/v1/pipeline_pb.js";
import { UserDataCommandSchema } from "./gen/kvraft/v1/user_data_pb.js";
import { hasRequestId, isEphemeral, waitOf } from "./invoke.js";

/** A call's payload in a batch: an encoded command, or a key to read. */
export type Part = { command: Uint8Array } | { key: Uint8Array; consistency: Consistency };

/** Maps the name of each batchable request type to its field numbers in a WriteCommand, innermost first. */
const COMMAND_PATHS = new Map<string, number[]>(
  WriteCommandSchema.fields.flatMap((field) =>
    field.message?.typeName === UserDataCommandSchema.typeName
      ? UserDataCommandSchema.fields.map((inner): [string, number[]] => [
          inner.message!.typeName,
          [inner.number, field.number],
        ])
      : [[field.message!.typeName, [field.number]]],
  ),
);

/** Returns the batched form of a request, or undefined if it must be sent as a unary RPC. */
export function partOf(schema: DescMessage, request: Message): Part | undefined {
  if (hasRequestId(request) || isEphemeral(request)) return undefined;
  // A pipeline would ignore the wait.
  if (waitOf(request)) return undefined;
  if (schema === GetRequestSchema) {
    const { key, consistency, minRevision, owner } = request as MessageShape<typeof GetRequestSchema>;
    return minRevision || owner !== undefined ? undefined : { key: key.slice(), consistency };
  }
  const path = COMMAND_PATHS.get(schema.typeName);
  if (!path) return undefined;
  // Encoded now: the caller may change the request afterwards.
  let command = toBinary(schema, request);
  for (const number of path) command = new BinaryWriter().tag(number, WireType.LengthDelimited).bytes(command).finish();
  return { command };
}

/** Returns the response that the equivalent unary RPC would have returned. */
export function responseOf<O extends DescMessage>(
  method: DescMethodUnary<DescMessage, O>,
  header: ResponseHeader,
  result: WriteResult | ReadResult,
): MessageShape<O> {
  const response = (responseIn(result) ?? create(method.output)) as MessageShape<O> & {
    header?: ResponseHeader;
    kv?: KeyValue;
  };
  let { revision } = header;
  if (result.$typeName === "kvraft.v1.WriteResult") revision = result.revision;
  else if (result.kv) response.kv = result.kv;
  // An existing revision is the one at which a message was first accepted.
  response.header = { ...clone(ResponseHeaderSchema, header), revision: response.header?.revision || revision };
  return response;
}

/** Returns a command's response message, if its result holds more than a revision. */
function responseIn(result: WriteResult | ReadResult): Message | undefined {
  if (result.$typeName === "kvraft.v1.ReadResult") return undefined;
  const { value } = result.result;
  return value?.$typeName === "kvraft.v1.UserDataResponse" ? value.response.value : value;
}
