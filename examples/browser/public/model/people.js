// Other users' presence, and who may see this user's: contacts, blocks and the privacy setting.

const USER = "/v1/users/{userId}";

export class People {
  #app;
  presence = new Map(); // user ID -> { online, lastSeenDay, unavailable }
  contacts = new Set();
  blocked = new Set();
  visibility = "PRESENCE_VISIBILITY_EVERYONE";

  constructor(app) {
    this.#app = app;
  }

  // These change without an event when another device edits them, so the dialogs reload them.
  async refresh() {
    const { gateway, userId } = this.#app;
    const [contacts, blocked, { settings }] = await Promise.all([
      gateway.list(`GET ${USER}/contacts`, { userId }, "contacts"),
      gateway.list(`GET ${USER}/blocked`, { userId }, "blockedUsers"),
      gateway.call(`GET ${USER}/settings`, { userId }),
    ]);
    this.contacts = new Set(contacts.map((each) => each.contactId));
    this.blocked = new Set(blocked.map((each) => each.userId));
    const visibility = settings?.presenceVisibility;
    if (visibility && !visibility.endsWith("UNSPECIFIED")) this.visibility = visibility;
  }

  setContact(contactId, isContact) {
    return isContact
      ? this.#change(`POST ${USER}/contacts`, { contact: { contactId } })
      : this.#change(`DELETE ${USER}/contacts/{contactId}`, { contactId });
  }

  setBlocked(blockedId, isBlocked) {
    return this.#change(`${isBlocked ? "PUT" : "DELETE"} ${USER}/blocked/{blockedId}`, { blockedId });
  }

  setVisibility(presenceVisibility) {
    return this.#change(`PATCH ${USER}/settings`, { settings: { presenceVisibility } });
  }

  async #change(route, fields) {
    await this.#app.gateway.call(route, { userId: this.#app.userId, ...fields });
    await this.refresh();
  }
}
