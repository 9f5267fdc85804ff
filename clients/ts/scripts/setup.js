// Installs dependencies and rebuilds the package if they are older than their inputs.
import { execSync } from "node:child_process";
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

const here = fileURLToPath(new URL("..", import.meta.url));

/**
 * Returns the latest modification time of a file or directory tree, or 0 if it does not exist.
 *
 * @param {string} path @returns {number}
 */
function changedAt(path) {
  const stat = statSync(join(here, path), { throwIfNoEntry: false });
  if (!stat?.isDirectory()) return stat?.mtimeMs ?? 0;
  return Math.max(...readdirSync(join(here, path)).map((name) => changedAt(join(path, name))));
}

/** @param {string} command */
const run = (command) => execSync(command, { cwd: here, stdio: ["ignore", 2, 2] });

if (changedAt("node_modules/.package-lock.json") < changedAt("package-lock.json")) run("npm ci");
const sources = ["src", "protos", "../../protos", "scripts", "package.json", "tsconfig.json", "buf.gen.yaml"];
if (changedAt("dist/index.js") < Math.max(...sources.map(changedAt))) run("npm run build");
