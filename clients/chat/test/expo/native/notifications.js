// The modules of expo-notifications 58. The phone keeps the notifications, which outlast the app.

/** Some Android devices show no more. */
const ANDROID_SHOWN_MAX = 24;

export function notificationModules(run) {
  const { phone } = run;
  const isAndroid = phone.os === "android";
  const later =
    (action) =>
    (...parameters) =>
      run.later(() => action(...parameters));
  const permission = later(() => ({ status: "granted", granted: true }));

  function schedule(identifier, { data, ...content }, trigger) {
    if (isAndroid && !phone.channels.has(trigger?.channelId)) throw new Error("there is no such channel");
    if (isAndroid && !phone.notifications.has(identifier) && phone.notifications.size >= ANDROID_SHOWN_MAX)
      return identifier;
    const dataString = JSON.stringify(data);
    const stored = isAndroid ? { dataString } : { data: JSON.parse(dataString) };
    phone.notifications.set(identifier, { identifier, content: { ...content, ...stored }, trigger });
    return identifier;
  }

  return {
    ExpoBackgroundNotificationTasksModule: { registerTaskAsync: later((name) => phone.tasks.add(name)) },
    ExpoBadgeModule: {},
    ExpoNotificationCategoriesModule: {},
    ExpoNotificationChannelGroupManager: {},
    ExpoNotificationChannelManager: { setNotificationChannelAsync: later((id) => phone.channels.add(id)) },
    ExpoNotificationPermissionsModule: { getPermissionsAsync: permission, requestPermissionsAsync: permission },
    ExpoNotificationPresenter: {
      getPresentedNotificationsAsync: later(() => [...phone.notifications.values()].map((request) => ({ request }))),
      dismissNotificationAsync: later((identifier) => phone.notifications.delete(identifier)),
      dismissAllNotificationsAsync: later(() => phone.notifications.clear()),
    },
    ExpoNotificationScheduler: { scheduleNotificationAsync: later(schedule) },
    ExpoNotificationsEmitter: {},
    ExpoNotificationsHandlerModule: {},
    ExpoPushTokenManager: { getDevicePushTokenAsync: later(() => phone.pushToken) },
    ExpoTopicSubscriptionModule: {},
    NotificationsServerRegistrationModule: { getRegistrationInfoAsync: later(() => null) },
  };
}
