// Makes each generated module re-export its file's `import public`, which protoc-gen-es does not do.
import { appendFileSync, readdirSync, readFileSync } from "node:fs";

const protos = new URL("../../../protos/kvraft/v1/", import.meta.url);
const modules = new URL("../src/gen/kvraft/v1/", import.meta.url);

for (const file of readdirSync(protos)) {
  const source = readFileSync(new URL(file, protos), "utf8");
  for (const [, imported] of source.matchAll(/^import public "kvraft\/v1\/(\w+)\.proto";/gm)) {
    appendFileSync(new URL(file.replace(".proto", "_pb.ts"), modules), `export * from "./${imported}_pb.js";\n`);
  }
}
