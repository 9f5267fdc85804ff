// The network modules: React Native's `Networking` and `WebSocketModule`, and Expo's `ExpoFetchModule`.
import { once } from "node:events";
import { request as httpRequest } from "node:http";
import { buffer } from "node:stream/consumers";
import WebSocket from "ws";

/** Reaches only the test's gateway. */
export class Network {
  #run;
  #hosts;
  #open = new Set();
  uploadedBytes = 0;

  /** `hosts` maps the app's gateway to the real one. */
  constructor(run, hosts) {
    this.#run = run;
    this.#hosts = hosts;
    run.onKill.add(() => this.drop());
  }

  drop() {
    for (const close of this.#open) close();
  }

  #resolve(url) {
    const resolved = new URL(url);
    if (!this.#hosts[resolved.host]) throw new Error(`Unable to resolve host ${resolved.host}`);
    if (this.#run.phone.isOffline || this.#run.isKilled) throw new Error("Network is unreachable");
    resolved.host = this.#hosts[resolved.host];
    return resolved;
  }

  async request(url, headers, signal, method = "GET", body = undefined) {
    const type = Object.keys(headers ?? {}).find((name) => name.toLowerCase() === "content-type");
    if (body && !type && this.#run.phone.os === "android")
      throw new Error("Payload is set but no content-type header specified");
    const request = httpRequest(this.#resolve(url), { method, headers, signal });
    const close = () => request.destroy(new Error("Connection reset"));
    this.#open.add(close);
    request.on("close", () => this.#open.delete(close)).on("error", () => {});
    this.#run.largestBytes = Math.max(this.#run.largestBytes, body?.length ?? 0);
    request.end(body);
    const [response] = await once(request, "response");
    this.uploadedBytes += body?.length ?? 0;
    return { status: response.statusCode, headers: response.headers, body: response };
  }

  /** For XMLHttpRequest, with responses as text and no request bodies. */
  networking(emit) {
    const controllers = new Map();
    let lastId = 0;
    const send = async (id, method, url, headers) => {
      controllers.set(id, new AbortController());
      try {
        const response = await this.request(url, headers, controllers.get(id).signal, method);
        emit("didReceiveNetworkResponse", [id, response.status, response.headers, url]);
        emit("didReceiveNetworkData", [id, String(await buffer(response.body))]);
        emit("didCompleteNetworkResponse", [id, null]);
      } catch (error) {
        await this.#run.later(() => emit("didCompleteNetworkResponse", [id, error.message]));
      }
      controllers.delete(id);
    };
    const onAndroid = (method, url, id, headers) => send(id, method, url, Object.fromEntries(headers));
    const onIos = ({ method, url, headers }, onId) => {
      onId(++lastId);
      send(lastId, method, url, headers);
    };
    return {
      sendRequest: this.#run.phone.os === "ios" ? onIos : onAndroid,
      abortRequest: (id) => controllers.get(id)?.abort(),
    };
  }

  webSockets(emit) {
    const sockets = new Map();
    const connect = (url, protocols, id) => {
      const address = this.#resolve(url);
      const socket = new WebSocket(address, [...protocols], { origin: `http://${address.host}` });
      const close = () => socket.terminate();
      sockets.set(id, socket);
      this.#open.add(close);
      socket.on("open", () => emit("websocketOpen", { id, protocol: socket.protocol }));
      socket.on("message", (data) => emit("websocketMessage", { id, type: "binary", data: data.toString("base64") }));
      socket.on("error", ({ message }) => emit("websocketFailed", { id, message }));
      socket.on("close", (code) => this.#open.delete(close) && emit("websocketClosed", { id, code, reason: "" }));
    };
    return {
      connect: (url, protocols, _, id) =>
        this.#run
          .later(() => connect(url, protocols, id))
          .catch(({ message }) => emit("websocketFailed", { id, message })),
      sendBinary: (base64, id) => sockets.get(id).send(Buffer.from(base64, "base64")),
      close: (code, reason, id) => sockets.get(id)?.close(code, reason),
    };
  }

  fetchModule(SharedObject) {
    const [network, run] = [this, this.#run];
    class NativeResponse extends SharedObject {
      get _rawHeaders() {
        return Object.entries(this._response.headers);
      }

      get status() {
        return this._response.status;
      }

      text() {
        return run.later(async () => String(await buffer(this._response.body)));
      }
    }
    class NativeRequest {
      #controller = new AbortController();

      constructor(response) {
        this.response = response;
      }

      start(url, { method, headers }, body) {
        return run.later(async () => {
          const { signal } = this.#controller;
          this.response._response = await network.request(url, Object.fromEntries(headers), signal, method, body);
        });
      }

      cancel() {
        this.#controller.abort();
      }
    }
    return { NativeResponse, NativeRequest };
  }
}
