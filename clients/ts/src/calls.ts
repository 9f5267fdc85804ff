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
import { isEphemeral, isNumbered, waitOf } from "./invoke.js";

/** What a call is in a pipeline: a command, as it is sent, or a key to read. */
export type Part = { command: Uint8Array } | { key: Uint8Array; consistency: Consistency };

/** In which fields of a WriteCommand a request travels, the innermost first, by the name of its type. */
const PLACES = new Map<string, number[]>(
  WriteCommandSchema.fields.flatMap((field) =>
    field.message?.typeName === UserDataCommandSchema.typeName
      ? UserDataCommandSchema.fields.map((inner): [string, number[]] => [
          inner.message!.typeName,
          [inner.number, field.number],
        ])
      : [[field.message!.typeName, [field.number]]],
  ),
);

/** Returns what a request is in a pipeline; nothing if it has to go by itself. */
export function partOf(schema: DescMessage, request: Message): Part | undefined {
  if (isNumbered(request) || isEphemeral(request)) return undefined;
  // A pipeline would ignore the wait.
  if (waitOf(request)) return undefined;
  if (schema === GetRequestSchema) {
    const { key, consistency, minRevision } = request as MessageShape<typeof GetRequestSchema>;
    return minRevision ? undefined : { key: key.slice(), consistency };
  }
  const path = PLACES.get(schema.typeName);
  if (!path) return undefined;
  // Encoded now: the caller may change the request afterwards.
  let command = toBinary(schema, request);
  for (const number of path) command = new BinaryWriter().tag(number, WireType.LengthDelimited).bytes(command).finish();
  return { command };
}

/** Returns the response that the call would have had by itself. */
export function responseOf<O extends DescMessage>(
  method: DescMethodUnary<DescMessage, O>,
  header: ResponseHeader,
  result: WriteResult | ReadResult,
): MessageShape<O> {
  const response = (foundIn(result) ?? create(method.output)) as MessageShape<O> & {
    header?: ResponseHeader;
    kv?: KeyValue;
  };
  let { revision } = header;
  if (result.$typeName === "kvraft.v1.WriteResult") revision = result.revision;
  else if (result.kv) response.kv = result.kv;
  // One that is there already says when a message was accepted.
  response.header = { ...clone(ResponseHeaderSchema, header), revision: response.header?.revision || revision };
  return response;
}

/** Returns what a command has answered, if that is more than a revision. */
function foundIn(result: WriteResult | ReadResult): Message | undefined {
  if (result.$typeName === "kvraft.v1.ReadResult") return undefined;
  const { value } = result.result;
  return value?.$typeName === "kvraft.v1.UserDataResponse" ? value.response.value : value;
}
