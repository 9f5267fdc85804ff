// The module `FileSystem` of expo-file-system 58, after FileSystem{File,FileHandle,Directory,Path,Download}.{kt,swift}.
import * as fs from "node:fs";
import { basename, extname } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";

const TYPES = { ".jpg": "image/jpeg", ".png": "image/png", ".mp4": "video/mp4", ".pdf": "application/pdf" };

/** `download(url, headers, signal)` resolves with a status and an iterable body. */
export function fileSystem(run, download, emit) {
  const { phone } = run;
  const isIos = phone.os === "ios";
  const downloads = new Map();
  const statOf = (path) => fs.statSync(path, { throwIfNoEntry: false });

  class Path {
    constructor(uri) {
      this._uri = uri;
    }

    get uri() {
      return this._uri;
    }

    get _isProvided() {
      return this._uri.startsWith("content:");
    }

    get _path() {
      run.checkAlive();
      if (this._isProvided) return phone.provided.get(this._uri)?.path ?? phone.path("absent");
      const path = fileURLToPath(this._uri);
      return path.startsWith(phone.path()) ? path : phone.path("absent", "outside the sandbox");
    }

    validatePath() {
      if (isIos && !this._uri.startsWith("file:")) throw new Error("tried to create a file with a directory path");
    }

    delete() {
      if (!statOf(this._path)) throw new Error("Unable to delete file or directory: path does not exist");
      const files = this instanceof FileSystemFile ? [""] : fs.readdirSync(this._path, { recursive: true });
      const bytes = files
        .map((each) => statOf(this._path + each))
        .reduce((sum, each) => sum + (each.isFile() ? each.size : 0), 0);
      run.write(-bytes, () => fs.rmSync(this._path, { recursive: true }));
    }
  }

  class Handle {
    #descriptor;
    offset = 0;

    constructor(descriptor) {
      this.#descriptor = descriptor;
    }

    readBytes(length) {
      return run.later(() => this.readBytesSync(length));
    }

    writeBytes(bytes) {
      return run.later(() => this.writeBytesSync(bytes));
    }

    readBytesSync(length) {
      run.checkAlive();
      const bytes = new run.Uint8Array(
        Math.max(0, Math.min(length, fs.fstatSync(this.#descriptor).size - this.offset)),
      );
      this.offset += fs.readSync(this.#descriptor, bytes, 0, bytes.length, this.offset);
      run.largestBytes = Math.max(run.largestBytes, bytes.length);
      return bytes;
    }

    writeBytesSync(bytes) {
      run.largestBytes = Math.max(run.largestBytes, bytes.length);
      this.offset += run.write(bytes.length, () => fs.writeSync(this.#descriptor, bytes, 0, bytes.length, this.offset));
    }

    close() {
      fs.closeSync(this.#descriptor);
    }
  }

  class FileSystemFile extends Path {
    get exists() {
      return Boolean(statOf(this._path)?.isFile());
    }

    get size() {
      return statOf(this._path)?.size ?? null;
    }

    get modificationTime() {
      return statOf(this._path)?.mtimeMs ?? null;
    }

    /** Android's `MimeTypeMap` finds no extension in a name with other characters, such as a space. */
    get type() {
      if (this._isProvided) return phone.provided.get(this._uri)?.type ?? null;
      const name = basename(this._path);
      return ((isIos || /^[\w.()%-]+$/.test(name)) && TYPES[extname(name).toLowerCase()]) || null;
    }

    create() {
      run.write(0, () => fs.writeFileSync(this._path, "", { flag: "wx" }));
    }

    open(mode = "rw") {
      if (this._isProvided) throw new Error(`File handle is not supported for ${this._uri}`);
      if (mode === "r") return new Handle(fs.openSync(this._path, "r"));
      // The tests may run as root.
      if (this.exists && !(statOf(this._path).mode & 0o200)) throw new Error("EACCES (Permission denied)");
      const { O_RDWR, O_CREAT } = fs.constants;
      return new Handle(fs.openSync(this._path, isIos ? O_RDWR : O_RDWR | O_CREAT));
    }

    bytesSync() {
      run.largestBytes = Math.max(run.largestBytes, this.size);
      return new run.Uint8Array(fs.readFileSync(this._path));
    }

    bytes() {
      return run.later(() => this.bytesSync());
    }

    /**
     * A copy is not atomic: a kill or a full disk leaves a part of it. It keeps a file's permissions. iOS also copies a
     * directory. Before 58.0.14, Android copies as many bytes as the descriptor's size, which is 0 for a
     * provider's pipe.
     */
    async copy(destination) {
      if (isIos && statOf(this._path)?.isDirectory())
        return run.later(() => run.write(0, () => fs.cpSync(this._path, destination._path, { recursive: true })));
      await run.later(() => {
        fs.accessSync(this._path);
        run.write(0, () => fs.writeFileSync(destination._path, "", { flag: "wx" }));
      });
      await run.later(() => {
        fs.accessSync(destination._path);
        if (phone.provided.get(this._uri)?.isPipe) return;
        run.write(this.size, () => fs.copyFileSync(this._path, destination._path));
      });
    }

    moveSync(destination) {
      if (destination.exists) throw new Error("Destination already exists");
      run.write(0, () => fs.renameSync(this._path, destination._path));
      this._uri = destination.uri;
    }
  }

  class FileSystemDirectory extends Path {
    constructor(uri) {
      super(uri.replace(/\/?$/, "/"));
    }

    get exists() {
      return Boolean(statOf(this._path)?.isDirectory());
    }

    create({ intermediates, idempotent } = {}) {
      if (this.exists && !idempotent) throw new Error("Unable to create file or directory: it already exists");
      if (!this.exists) run.write(0, () => fs.mkdirSync(this._path, { recursive: intermediates }));
    }

    info() {
      return this.exists ? { exists: true, files: fs.readdirSync(this._path) } : { exists: false };
    }
  }

  /** Android writes to the destination as the data arrives. iOS moves a complete file there. */
  async function downloadFile(url, destination, { headers } = {}, uuid) {
    const controller = new AbortController();
    downloads.set(uuid, controller);
    const { status, body } = await download(url, headers, controller.signal);
    if (status >= 300) throw new Error(`Unable to download a file: response has status${isIos ? "" : ":"} ${status}`);
    if (destination.exists) throw new Error("Destination already exists");
    const path = isIos ? phone.path(`CFNetworkDownload_${uuid}`) : destination._path;
    const descriptor = run.write(0, () => fs.openSync(path, "w"));
    let bytesWritten = 0;
    try {
      for await (const chunk of body) {
        controller.signal.throwIfAborted();
        bytesWritten += run.write(chunk.length, () => fs.writeSync(descriptor, chunk));
        emit("downloadProgress", { uuid, data: { bytesWritten, totalBytes: -1 } });
      }
      if (isIos) run.write(0, () => fs.renameSync(path, destination._path));
    } finally {
      fs.closeSync(descriptor);
      if (isIos) fs.rmSync(path, { force: true });
    }
    return destination.uri;
  }

  return {
    FileSystemFile,
    FileSystemDirectory,
    FileSystemUploadTask: class {},
    FileSystemDownloadTask: class {},
    documentDirectory: `${pathToFileURL(phone.path("documents"))}/`,
    cacheDirectory: `${pathToFileURL(phone.path("cache"))}/`,
    get availableDiskSpace() {
      return phone.freeBytes;
    },
    downloadFileAsync: (...parameters) => run.later(() => downloadFile(...parameters)),
    cancelDownloadAsync: (uuid) => downloads.get(uuid)?.abort(),
  };
}
