// Makes a project of the manual's page and the built SDK, checks its types, and bundles it with Expo's Metro.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

const here = (path) => fileURLToPath(new URL(path, import.meta.url));
const [SDK, PROJECT] = [here("../../"), here("dist/")];
/** The host name that the bundles have. The imitated network connects it to the test's gateway, and refuses all others. */
export const GATEWAY = "http://gateway.test";
const env = { ...process.env, CI: "1", EXPO_OFFLINE: "1", EXPO_NO_TELEMETRY: "1", EXPO_PUBLIC_GATEWAY: GATEWAY };
const run = (script, ...parameters) =>
  execFileSync("node", [script, ...parameters], { cwd: PROJECT, env, stdio: "inherit" });

export function bundlePath(os) {
  const directory = `${PROJECT}bundles/_expo/static/js/${os}/`;
  return directory + readdirSync(directory)[0];
}

function createProject() {
  rmSync(PROJECT, { recursive: true, force: true });
  mkdirSync(PROJECT);
  const page = readFileSync(`${SDK}../../docs/clients/expo.md`, "utf8");
  for (const [, name, code] of page.matchAll(/^```\w+\n\/\/ (\S+)\n(.*?)^```$/gms)) writeFileSync(PROJECT + name, code);
  const { dependencies } = JSON.parse(readFileSync(here("package.json")));
  const installed = [...page.matchAll(/expo install ([\w -]+)/g)].flatMap(([, names]) => names.trim().split(" "));
  assert.deepEqual([...installed, "expo", "react", "react-native"].sort(), Object.keys(dependencies).sort());
  writeFileSync(`${PROJECT}package.json`, JSON.stringify({ main: "index.ts", dependencies }));
  writeFileSync(`${PROJECT}google-services.json`, "{}");
  cpSync(here("login.ts"), `${PROJECT}login.ts`);

  const manifest = JSON.parse(readFileSync(`${SDK}package.json`));
  for (const path of ["package.json", "dist"])
    cpSync(SDK + path, `${PROJECT}node_modules/kvraft-chat/${path}`, { recursive: true });
  for (const name of Object.keys(manifest.dependencies))
    cpSync(`${SDK}node_modules/${name}`, `${PROJECT}node_modules/${name}`, { recursive: true });
  // The entry point's source, whose own build has no types of Expo.
  const entry = readFileSync(`${SDK}src/expo.ts`, "utf8").replaceAll('"./', '"./node_modules/kvraft-chat/dist/');
  writeFileSync(`${PROJECT}entry-point.ts`, entry);
  const compilerOptions = { strict: true, types: ["expo/types"] };
  writeFileSync(
    `${PROJECT}tsconfig.json`,
    JSON.stringify({ extends: "expo/tsconfig.base", compilerOptions, include: ["*.ts", "*.tsx"] }),
  );
  // An app has its packages in its own directory.
  const config = `{ ...require("expo/metro-config").getDefaultConfig(__dirname), watchFolders: [${JSON.stringify(here("."))}] }`;
  writeFileSync(`${PROJECT}metro.config.js`, `module.exports = ${config};`);
}

if (process.argv[1] === here("build.js")) {
  createProject();
  run(`${SDK}node_modules/typescript/bin/tsc`);
  run(
    here("node_modules/expo/bin/cli"),
    "export",
    "-p",
    "android",
    "-p",
    "ios",
    "--no-bytecode",
    "--no-minify",
    "--max-workers=2",
    "--output-dir=bundles",
  );
}
