// Runs a Metro bundle in a V8 context that has only what Hermes, React Native's host and Expo's core would install.
import { randomUUID } from "node:crypto";
import { createContext, runInContext } from "node:vm";
import { fileSystem } from "./file-system.js";
import { Network } from "./network.js";
import { notificationModules } from "./notifications.js";
import { Run } from "./phone.js";
import { Screen } from "./screen.js";
import { sqliteModule } from "./sqlite.js";

const METRICS = { width: 400, height: 800, scale: 1, fontScale: 1, densityDpi: 160 };
/** They have no part in the chat. Each of their methods does nothing. */
const INERT =
  `AccessibilityInfo AccessibilityManager BlobModule DeviceEventManager FileReaderModule HeadlessJsTaskSupport I18nManager ImageLoader
  KeyboardObserver NativeAnimatedModule NativeAnimatedTurboModule NativeDOMCxx NativeIdleCallbacksCxx NativeReactNativeFeatureFlagsCxx SoundManager SourceCode StatusBarManager`.split(
    /\s+/,
  );

/** Expo's `EventEmitter`, which is also the base of its modules and shared objects. Compiled subclasses call it without `new`. */
function EventEmitter() {}
Object.assign(EventEmitter.prototype, {
  addListener(name, listener) {
    this._listeners ??= new Set();
    const entry = { name, listener };
    this._listeners.add(entry);
    return { remove: () => this._listeners.delete(entry) };
  },
  removeListener(name, listener) {
    for (const each of this._listeners ?? [])
      if (each.name === name && each.listener === listener) this._listeners.delete(each);
  },
  removeAllListeners(name) {
    for (const each of this._listeners ?? []) if (each.name === name) this._listeners.delete(each);
  },
  emit(name, event) {
    for (const each of [...(this._listeners ?? [])]) if (each.name === name) each.listener(event);
  },
});

export class Runtime extends Run {
  screen = new Screen();
  /** What the app has logged as an error, thrown, or shown in an alert. */
  errors = [];
  /** What the photo picker returns. */
  assets = [];
  #state;
  #callable = new Map();
  #expo;
  #tasks = new Map();
  #timers = new Map();
  #overdue = [];

  /** `script` is the bundle. In the state "background", the system has started the app without a screen. */
  constructor(phone, script, { hosts, user, state = "active" }) {
    super(phone);
    this.#state = state;
    this.network = new Network(this, hosts);
    this.global = createContext({ user, ...this.#host() });
    this.Uint8Array = runInContext("Uint8Array", this.global);
    this.#expo = this.#expoModules();
    const core = { EventEmitter, NativeModule: EventEmitter, SharedObject: EventEmitter, SharedRef: EventEmitter };
    this.global.expo = { ...core, modules: this.#expo, uuidv4: randomUUID };
    this.onKill.add(() => {
      for (const timer of this.#timers.values()) clearTimeout(timer);
    });
    script.runInContext(this.global);
    if (this.errors.length) throw new Error(`the bundle has failed to load: ${this.errors.join("\n")}`);
    if (state === "active")
      this.global.RN$AppRegistry.runApplication("main", { rootTag: 1, initialProps: {}, fabric: true });
  }

  setState(state) {
    this.#state = state;
    this.#emit("appStateDidChange", { app_state: state });
    this.#runOverdue();
  }

  /** `type` is "WIFI", "CELLULAR" or "NONE". */
  setNetwork(type) {
    const isConnected = type !== "NONE";
    this.phone.isOffline = !isConnected;
    this.network.drop();
    this.#expo.ExpoNetwork.emit("onNetworkStateChanged", { type, isConnected, isInternetReachable: isConnected });
  }

  /** Resolves with the result of a registered task. */
  runTask(taskName, data = {}) {
    if (!this.phone.tasks.has(taskName)) throw new Error(`the task ${taskName} is not registered`);
    return new Promise((resolve) => {
      const eventId = randomUUID();
      this.#tasks.set(eventId, resolve);
      this.#runOverdue();
      this.#expo.ExpoTaskManager.emit("TaskManager.executeTask", {
        data,
        error: null,
        executionInfo: { eventId, taskName },
      });
    });
  }

  #emit = (name, event) => {
    if (!this.isKilled) this.#callable.get("RCTDeviceEventEmitter")().emit(name, event);
  };

  /** Android stops timers in the background, unless a task is running (JavaTimerManager.kt). iOS suspends the app. */
  #runOverdue() {
    while (this.#overdue.length && !this.isKilled && (this.#state === "active" || this.#tasks.size))
      this.#overdue.shift()();
  }

  #host() {
    let lastId = 0;
    const startTimer = (callback, delayMs = 0, ...parameters) => {
      const id = ++lastId;
      const onDue = () => {
        this.#overdue.push(() => this.#timers.delete(id) && callback(...parameters));
        this.#runOverdue();
      };
      if (!this.isKilled) this.#timers.set(id, setTimeout(onDue, delayMs));
      return id;
    };
    const clearTimer = (id) => {
      clearTimeout(this.#timers.get(id));
      this.#timers.delete(id);
    };
    const modules = this.#reactModules();
    return {
      setTimeout: startTimer,
      clearTimeout: clearTimer,
      requestAnimationFrame: (callback) => startTimer(() => callback(performance.now()), 16),
      cancelAnimationFrame: clearTimer,
      atob,
      TextDecoder,
      TextEncoder,
      HermesInternal: { hasPromise: () => true, useEngineQueue: () => true },
      nativePerformanceNow: () => performance.now(),
      nativeLoggingHook: (message, level) => level >= 3 && this.errors.push(message),
      nativeModuleProxy: modules,
      nativeFabricUIManager: this.screen.manager,
      __nativeComponentRegistry__hasComponent: () => true,
      RN$Bridgeless: true,
      RN$registerCallableModule: (name, factory) => this.#callable.set(name, factory),
    };
  }

  #reactModules() {
    const inert = (fields) =>
      new Proxy({ getConstants: () => ({}), ...fields }, { get: (target, name) => target[name] ?? (() => {}) });
    const withConstants = (constants) => ({ getConstants: () => constants });
    const onError = (error) => this.errors.push(error.message);
    const modules = {
      ...Object.fromEntries(INERT.map((name) => [name, {}])),
      AlertManager: { alertWithArgs: ({ title }) => this.errors.push(title) },
      AppState: { getConstants: () => ({ initialAppState: this.#state }) },
      DeviceInfo: withConstants({ Dimensions: { window: METRICS, screen: METRICS } }),
      DialogManagerAndroid: { showAlert: ({ title }) => this.errors.push(title) },
      ExceptionsManager: { reportException: onError },
      NativeMicrotasksCxx: { queueMicrotask },
      NativePerformanceCxx: { now: () => performance.now() },
      Networking: this.network.networking(this.#emit),
      PlatformConstants: withConstants({ Version: 36, osVersion: "26.0", reactNativeVersion: { major: 0, minor: 88 } }),
      WebSocketModule: this.network.webSockets(this.#emit),
    };
    return Object.fromEntries(Object.entries(modules).map(([name, fields]) => [name, inert(fields)]));
  }

  #expoModules() {
    const emitProgress = (name, event) => this.#expo.FileSystem.emit(name, event);
    const modules = {
      ...notificationModules(this),
      ExpoApplication: {},
      ExpoAsset: {},
      ExpoBackgroundTask: {
        getStatusAsync: () => this.later(() => 2),
        registerTaskAsync: (name) => this.later(() => this.phone.tasks.add(name)),
      },
      ExpoFetchModule: this.network.fetchModule(EventEmitter),
      ExpoNetwork: {},
      ExpoSQLite: sqliteModule(this),
      ExpoTaskManager: {
        EVENT_NAME: "TaskManager.executeTask",
        isTaskRegisteredAsync: (name) => this.later(() => this.phone.tasks.has(name)),
        notifyTaskFinishedAsync: async (_, { eventId, result }) => {
          this.#tasks.get(eventId)(result);
          this.#tasks.delete(eventId);
        },
      },
      ExponentConstants: { executionEnvironment: "bare" },
      ExponentImagePicker: {
        launchImageLibraryAsync: () => this.later(() => ({ canceled: false, assets: this.assets })),
      },
      FileSystem: fileSystem(this, (...parameters) => this.network.request(...parameters), emitProgress),
    };
    for (const [name, module] of Object.entries(modules))
      Object.assign(module, EventEmitter.prototype, { __expo_module_name__: name });
    return modules;
  }
}
