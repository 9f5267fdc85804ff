// Generates src/gen/reasons.ts from the gRPC API's table of error reasons.
import { readFileSync, writeFileSync } from "node:fs";

const reasons = JSON.parse(readFileSync(new URL("../../../protos/errors.json", import.meta.url), "utf8"));
const rows = Object.entries(reasons).map(
  ([name, { what, action }]) => `  /** ${what} */\n  ${name}: ${JSON.stringify(action)},`,
);
writeFileSync(
  new URL("../src/gen/reasons.ts", import.meta.url),
  `// Generated from protos/errors.json by scripts/reasons.js.

/** The client's action for each error reason that a node can return. */
export const ACTIONS = {
${rows.join("\n")}
} as const;
`,
);
