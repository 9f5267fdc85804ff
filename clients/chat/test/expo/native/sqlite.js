// The module `ExpoSQLite` of expo-sqlite 58, after SQLiteModule.{kt,swift}, on SQLite compiled to WebAssembly.
import { basename } from "node:path";
import sqlite from "node-sqlite3-wasm";

/** Runs one statement, and returns its rows. Even a deletion needs free space, for the journal. */
export function execute(run, name, statement, parameters) {
  const { databases } = run.phone;
  if (!databases.has(name)) databases.set(name, new sqlite.Database());
  const action = () => databases.get(name).all(statement, parameters);
  return run.later(() => (/^\s*(INSERT|DELETE)/.test(statement) ? run.write(1, action) : action()));
}

export function sqliteModule(run) {
  class NativeDatabase {
    constructor(path) {
      this.name = basename(path);
    }

    initAsync = () => run.later(() => {});
    prepareAsync = (statement, source) => run.later(() => Object.assign(statement, { source }));
  }

  class NativeStatement {
    #rows = [];

    async runAsync(database, parameters) {
      this.#rows = await execute(run, database.name, this.source, Object.values(parameters));
      return { lastInsertRowId: 0, changes: 0, firstRowValues: Object.values(this.#rows[0] ?? {}) };
    }

    getColumnNamesAsync = () => run.later(() => Object.keys(this.#rows[0] ?? {}));
    getAllAsync = () => run.later(() => this.#rows.slice(1).map(Object.values));
    finalizeAsync = () => run.later(() => {});
  }

  return {
    NativeDatabase,
    NativeStatement,
    defaultDatabaseDirectory: run.phone.path("documents", "SQLite"),
    ensureDatabasePathExistsAsync: () => run.later(() => {}),
  };
}
