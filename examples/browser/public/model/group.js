// A group's title and members. Every change also arrives as a membership event in the timeline.

import { coalesced, ignoring } from "../client/async.js";

const MEMBERS = "/v1/groups/{groupId}/members";
const OWNER = "GROUP_ROLE_OWNER";

export class Group {
  #app;
  #groupId;
  members = []; // { userId, role }; empty for a former member
  isMember = true;

  static async create(app, title, memberIds) {
    const group = { groupId: crypto.randomUUID(), title, membershipEvents: true };
    await app.gateway.call("POST /v1/groups", { group, ownerId: app.userId, memberIds }, { once: true });
    app.storage.set(`title/${group.groupId}`, title);
    return group.groupId;
  }

  constructor(app, groupId) {
    this.#app = app;
    this.#groupId = groupId;
    this.title = app.storage.get(`title/${groupId}`) ?? "Group"; // a former member cannot read the group
    app.run(this.refresh());
  }

  get canManage() {
    return this.members.some(({ userId, role }) => userId === this.#app.userId && role !== "GROUP_ROLE_MEMBER");
  }

  refresh = coalesced(async () => {
    const { gateway, storage, userId } = this.#app;
    const id = { groupId: this.#groupId };
    const [found, members = []] =
      (await Promise.all([
        gateway.call("GET /v1/groups/{groupId}", id),
        gateway.list(`GET ${MEMBERS}`, id, "members"),
      ]).catch(ignoring("FORBIDDEN", "GROUP_NOT_FOUND"))) ?? [];
    if (found) {
      this.title = found.group.title || "Group";
      storage.set(`title/${this.#groupId}`, this.title);
    }
    this.members = members;
    this.isMember = members.some((member) => member.userId === userId);
    this.#app.changed();
  });

  add(userIds) {
    return this.#change(`POST ${MEMBERS}`, { userIds });
  }

  remove(userId) {
    return this.#change(`DELETE ${MEMBERS}`, { userIds: [userId] });
  }

  // A group needs an owner, so the last one passes the role on first.
  async leave() {
    const others = this.members.filter(({ userId }) => userId !== this.#app.userId);
    if (others.length && !others.some(({ role }) => role === OWNER)) {
      await this.#change(`PATCH ${MEMBERS}/{userId}`, { userId: others[0].userId, role: OWNER });
    }
    await this.remove(this.#app.userId);
  }

  async #change(route, fields) {
    const actor = { groupId: this.#groupId, actorId: this.#app.userId };
    await this.#app.gateway.call(route, { ...actor, ...fields }, { once: true });
    await this.refresh();
  }
}
