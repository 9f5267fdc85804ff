/**
 * A chat client for kvraft that works offline, for browsers, React Native and Node. Start with {@link connect}.
 * Times are milliseconds since the Unix epoch.
 *
 * @module
 */
import "./platform.js";

export { connect, resumeLogouts } from "./chat.js";
export type * from "./encryption/hooks.js";
export { ChatError } from "./errors.js";
export type { Method, RequestOf, ResponseOf } from "./methods.js";
export { fetchNotification, type NotificationContent } from "./notification.js";
export {
  type ChatNotification,
  type NotificationOptions,
  type NotificationPlan,
  planNotifications,
} from "./notification-plan.js";
export { indexedDbStorage, memoryStorage } from "./storage.js";
export type * from "./types.js";
