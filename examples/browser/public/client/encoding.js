// Payloads are bytes, which JSON carries as base64.

const bytesOf = (base64 = "") => Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));

export const encodeText = (text) =>
  btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));

export const decodeText = (payload) => new TextDecoder().decode(bytesOf(payload));

// Returns the `message_ids` (field 3) of a protobuf `Receipt`, the payload of a delivery receipt.
export function decodeReceipt(payload) {
  const bytes = bytesOf(payload);
  const messageIds = [];
  let position = 0;
  const readVarint = () => {
    let value = 0;
    for (let scale = 1; ; scale *= 128) {
      const byte = bytes[position++] ?? 0;
      value += (byte & 127) * scale;
      if (byte < 128) return value;
    }
  };
  while (position < bytes.length) {
    const tag = readVarint();
    const value = readVarint();
    if ((tag & 7) !== 2) continue; // a number, not a length
    if (tag >> 3 === 3) messageIds.push(new TextDecoder().decode(bytes.subarray(position, position + value)));
    position += value;
  }
  return messageIds;
}
