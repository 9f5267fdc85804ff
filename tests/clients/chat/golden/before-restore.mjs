// Runs before `record.mjs`, on the cluster whose backup is then restored.
import * as restored from "./restored.mjs";

await restored.begin();
