// Uploads files to the media store, and locates them for <img>, <audio> and <video>.

const URI = /^kvraft:\/\/media\/((?:[\w.~-]|%[0-9A-Fa-f]{2})+)\/([\w-]+)$/;

// Returns the MediaRef for a message. The random media ID deduplicates retries.
export async function upload(gateway, userId, blob) {
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", await blob.arrayBuffer()));
  const sha256 = Array.from(digest, (byte) => byte.toString(16).padStart(2, "0")).join("");
  const url = gateway.url("/v1/users/{userId}/media", { userId, sha256, mediaId: crypto.randomUUID() });
  const { media } = await gateway.request(url, { method: "POST", headers: { "Content-Type": blob.type }, body: blob });
  return media.ref;
}

// Returns { url, withCredentials }. The sender chooses the URI, so any outside the media store is ignored.
export function locate(gateway, ref) {
  const [, owner, mediaId] = URI.exec(ref?.uri) ?? [];
  try {
    const fields = { userId: decodeURIComponent(owner), mediaId };
    return owner && gateway.ticketed("/v1/users/{userId}/media/{mediaId}/content", fields);
  } catch {
    return undefined; // the owner is not UTF-8
  }
}
