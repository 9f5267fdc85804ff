// The dialogs: new chat, new group, conversation details, settings and confirmation.

import { Group } from "../model/group.js";
import { $, avatar, fill, h, iconButton, setText } from "./dom.js";
import { errorText, presenceText } from "./text.js";

const namesIn = (input) => [...new Set(input.value.split(",").map((name) => name.trim()))].filter(Boolean);

export function confirmDeletion() {
  const dialog = $("#confirm");
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => (dialog.onclose = () => resolve(dialog.returnValue === "delete")));
}

export class Dialogs {
  #app;
  #pending = 0;

  constructor(app, navigate) {
    this.#app = app;
    for (const button of document.querySelectorAll("[data-opens]")) {
      button.onclick = () => this.#show($(button.dataset.opens));
    }
    for (const button of document.querySelectorAll("[data-closes]")) {
      button.onclick = () => button.closest("dialog").close();
    }
    this.#onSubmit("#new-chat", async ({ peer }) => {
      const peerId = peer.value.trim();
      await app.gateway.call("GET /v1/presence", { viewerId: app.userId, userIds: peerId }); // validates the ID
      $("#new-chat").close();
      navigate(app.conversation({ peerId }));
    });
    this.#onSubmit("#new-group", async ({ title, members }) => {
      const groupId = await Group.create(app, title.value.trim(), namesIn(members).filter((id) => id !== app.userId));
      $("#new-group").close();
      navigate(app.conversation({ groupId }));
    });
    this.#onSubmit("#details", ({ members }) => app.current.group.add(namesIn(members)));
    this.#on("#leave", "click", () => app.current.group.leave().then(() => $("#details").close()));
    this.#on("#is-contact", "change", ({ checked }) => app.people.setContact(app.current.peerId, checked));
    this.#on("#is-blocked", "change", ({ checked }) => app.people.setBlocked(app.current.peerId, checked));
    this.#on("#visibility", "change", ({ value }) => app.people.setVisibility(value));
    this.#on("#log-out", "click", async () => {
      if (!app.isStopped) await app.logOut();
      location.assign(location.pathname);
    });
  }

  render() {
    const { current, people } = this.#app;
    if (!this.#pending) {
      for (const radio of $("#visibility").elements) radio.checked = radio.value === people.visibility;
      $("#is-contact").checked = people.contacts.has(current?.peerId);
      $("#is-blocked").checked = people.blocked.has(current?.peerId);
    }
    if (!current) return;
    const { group } = current;
    setText($("#details h2"), current.title);
    $("#peer-details").hidden = Boolean(group);
    $("#add-members").hidden = !group?.canManage;
    $("#leave").hidden = !group?.isMember;
    const members = (group?.members ?? []).map((each) => ({ ...each, ...people.presence.get(each.userId) }));
    fill($("#members"), members, () => members.map((member) => this.#member(group, member)));
  }

  #member(group, member) {
    const { userId, role, online } = member;
    const rank = role === "GROUP_ROLE_MEMBER" ? "" : role.replace("GROUP_ROLE_", "").toLowerCase();
    const remove = () => this.#attempt($("#details"), () => this.#app.current.group.remove(userId));
    return h(
      "li",
      {},
      avatar(userId, { isOnline: online }),
      h("span", {}, h("bdi", {}, userId), h("small", {}, [rank, presenceText(member)].filter(Boolean).join(" · "))),
      group.canManage && userId !== this.#app.userId && iconButton("close", `Remove ${userId}`, remove),
    );
  }

  #show(dialog) {
    dialog.querySelector("form")?.reset();
    setText(dialog.querySelector(".error"), "");
    dialog.showModal();
    this.#app.run(this.#app.people.refresh());
  }

  #onSubmit(selector, action) {
    $(selector).onsubmit = (event) => {
      event.preventDefault();
      const form = event.target;
      if (!this.#pending) this.#attempt($(selector), () => action(form.elements).then(() => form.reset()));
    };
  }

  #on(selector, type, action) {
    $(selector).addEventListener(type, ({ target }) => this.#attempt(target.closest("dialog"), () => action(target)));
  }

  // Runs an action and shows its failure in the dialog.
  async #attempt(dialog, action) {
    this.#pending++;
    dialog.ariaBusy = "true";
    setText(dialog.querySelector(".error"), "");
    await action().catch((error) => setText(dialog.querySelector(".error"), errorText(error)));
    dialog.ariaBusy = String(--this.#pending > 0);
    this.#app.changed();
  }
}
