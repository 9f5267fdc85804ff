// What the example messenger loads instead of the gateway's chat.js when it runs with --encrypted.
export { connect, resumeLogouts } from "kvraft-chat";
export { endToEnd } from "kvraft-chat/encryption";
export { mlsHooks } from "./mls.js";
