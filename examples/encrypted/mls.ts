// The chat SDK's encryption hooks on MLS (RFC 9420), for direct chats and small groups.
//
// Each device owns one MLS group per conversation, and is its only sender and committer, so commits never race. Before
// it sends, it makes the group's members match the conversation's devices. The other devices only follow that group.
import { ChatError, type ConversationId, type DeviceIdentity } from "kvraft-chat";
import type { DeviceAddress, EncryptionHooks, HookContext, ReceiveContext, SendContext } from "kvraft-chat/encryption";
import * as mls from "ts-mls";
import { defaultClientConfig } from "ts-mls/clientConfig.js";
import { attachmentHooks } from "./attachments.js";
import { commit, createGroup, follow, type Group, join, membersOf, seal } from "./groups.js";
import { DAY_MS, identityOf, nameOf, ownerOf, publishKeys, takePackages } from "./keys.js";
import { repairHooks } from "./repair.js";

/** A welcome has every member, and must fit into 64 KiB even with the longest IDs. */
export const DEVICES_MAX = 120;
/** An epoch ends after this many messages or a day. A device that has missed messages thus never skips more keys. */
const EPOCH_MESSAGES = 100;
/** For senders that do not end their epochs. */
const SKIPPED_MAX = 2_000;
/** A key message without content asks a sender for a new group. It reveals nothing, so it is not authenticated. */
const START_AGAIN = new Uint8Array();
const START_AGAIN_MS = 60_000;

export interface Options {
  /**
   * Returns whether a device's key may be used. Only this check keeps the server from inventing a device. It is called
   * for every device of every message, so it must be fast.
   */
  isTrusted(device: DeviceIdentity): boolean | Promise<boolean>;
  /** Whether a reinstalled app gets the messages that none of its user's devices has received. Default: true. */
  newDevices?: boolean;
}

export function mlsHooks({ isTrusted, newDevices = true }: Options): EncryptionHooks {
  if (typeof isTrusted !== "function") throw new ChatError("INVALID_ARGUMENT", "Pass the function `isTrusted`.");
  // A stored state may come from a backup and have been used since. Only an epoch from this run is safe to continue.
  const epochs = new Map<string, { id: string; time: number; messages: number }>();
  const restarts = new Map<string, { epoch: string; time: number }>();

  /** A key message was lost, for example to a block or a full queue. With a new group, the next one is readable. */
  function startAgain(message: mls.MLSMessage | undefined, context: ReceiveContext): void {
    if (message?.wireformat !== "mls_private_message") return;
    const name = nameOf(context.self) + slotOf(context, context.sender);
    const [epoch, last] = [`${message.privateMessage.groupId} ${message.privateMessage.epoch}`, restarts.get(name)];
    if (last?.epoch === epoch && Math.abs(Date.now() - last.time) < START_AGAIN_MS) return;
    restarts.set(name, { epoch, time: Date.now() });
    context.sendKeys([{ ...context.sender, payload: START_AGAIN }]);
  }

  return {
    ...attachmentHooks,
    publishKeys,
    repair: { ...repairHooks, isTrusted, newDevices },

    async encrypt(plaintext, context) {
      if (context.devices.length >= DEVICES_MAX)
        throw new ChatError("ENCRYPTION_FAILED", `An encrypted conversation can have at most ${DEVICES_MAX} devices.`);
      for (const device of context.devices) {
        if (!(await isTrusted(device))) throw new Error(`the key of ${nameOf(device)} is not trusted`);
      }
      const name = nameOf(context.self) + slotOf(context, context.self);
      const [stored, epoch] = [load(context, context.self), epochs.get(name)];
      const isFresh = epoch && epoch.messages < EPOCH_MESSAGES && Math.abs(Date.now() - epoch.time) < DAY_MS;
      const mustRenew = stored && !(isFresh && epoch.id === epochOf(stored));
      const current = await updateMembers(stored ?? (await createGroup(context)), Boolean(mustRenew), context);
      const { group, ciphertext } = await seal(current, plaintext);
      save(context, context.self, group);
      const { time = Date.now(), messages = 0 } = stored && !mustRenew ? epoch! : {};
      epochs.set(name, { id: epochOf(group), time, messages: messages + 1 });
      return ciphertext;
    },

    async decrypt(ciphertext, context) {
      const [known, message] = [load(context, context.sender), mls.decodeMlsMessage(ciphertext, 0)?.[0]];
      const result = await follow(known, message).catch(() => startAgain(message, context));
      if (!result) return undefined;
      save(context, context.sender, result.group);
      // The group is followed even so. Once its owner is trusted, only the messages so far need a repair.
      return (await isTrusted(membersOf(known)[0]!.device)) ? result.plaintext : undefined;
    },

    async receiveKeys(payload, context) {
      const { self, sender } = context;
      if (!payload.length) {
        const isMember = membersOf(load(context, self)).some(({ device }) => nameOf(device) === nameOf(sender));
        return isMember ? save(context, self, undefined) : undefined;
      }
      const [known, message] = [load(context, sender), mls.decodeMlsMessage(payload, 0)?.[0]];
      if (message?.wireformat !== "mls_welcome") return save(context, sender, (await follow(known, message)).group);
      const { group, owner } = await join(message.welcome, context);
      if (nameOf(owner) !== nameOf(sender)) throw new Error("not the sender's group");
      // A restore of the server can repeat a welcome, which must not turn the group back.
      const { groupId, epoch } = group.groupContext;
      if (String(known?.groupContext.groupId) !== String(groupId) || known!.groupContext.epoch < epoch)
        save(context, sender, group);
    },
  };
}

/** Commits the differences between the group and the directory. The SDK sends the key messages before the message. */
async function updateMembers(stored: Group, mustRenew: boolean, context: SendContext): Promise<Group> {
  const members = membersOf(stored).slice(1);
  const [listed, joined] = [context.devices, members.map(({ device }) => device)].map(
    (devices) => new Set(devices.map(identityOf)),
  );
  const left = members.filter(({ device }) => !listed!.has(identityOf(device))).map(({ index }) => index);
  const missing = context.devices.filter((device) => !joined!.has(identityOf(device)));
  const packages = await takePackages(missing, context);
  const hasFollowers = members.length > left.length;

  let group = stored;
  if (left.length || mustRenew) {
    const renewed = await commit(group, left, []);
    if (hasFollowers) context.sendKeys(renewed.commit);
    group = renewed.group;
  }
  const added = await add(group, packages);
  if (added) {
    const payload = added.welcome!;
    if (hasFollowers) context.sendKeys(added.commit);
    // A few newcomers get it alone. For more, one copy for everyone is less to upload.
    const isForFew = hasFollowers && added.devices.length <= 6;
    context.sendKeys(isForFew ? added.devices.map((device) => ({ ...device, payload })) : payload);
    group = added.group;
  }
  const isOther = ({ userId }: DeviceAddress) => userId !== context.self.userId;
  if (context.devices.some(isOther) && !membersOf(group).some(({ device }) => isOther(device)))
    throw new ChatError("NO_RECIPIENT_KEYS", "No recipient has a valid key package.");
  return group;
}

/** Adds the packages that MLS accepts. A device that is left out asks for a repair. */
async function add(group: Group, packages: mls.KeyPackage[]) {
  const attempt = async (some: mls.KeyPackage[]) => {
    const result = some.length ? await commit(group, [], some).catch(() => undefined) : undefined;
    return result && { ...result, devices: some.map(({ leafNode }) => ownerOf(leafNode)) };
  };
  // Halving finds one that is invalid, or that conflicts with another, in a few attempts.
  const extend = async (accepted: mls.KeyPackage[], rest: mls.KeyPackage[]): Promise<mls.KeyPackage[]> => {
    if (!rest.length || (await attempt([...accepted, ...rest]))) return [...accepted, ...rest];
    const half = rest.length >> 1;
    return half ? extend(await extend(accepted, rest.slice(0, half)), rest.slice(half)) : accepted;
  };
  return (await attempt(packages)) ?? attempt(await extend([], packages));
}

const epochOf = (group: Group) => String(group.keySchedule.epochAuthenticator);

type Context = HookContext & { conversation: ConversationId };
const slotOf = ({ conversation }: Context, owner: DeviceAddress) =>
  `group ${JSON.stringify(conversation)} ${nameOf(owner)}`;

const keyRetentionConfig = { ...defaultClientConfig.keyRetentionConfig, maximumForwardRatchetSteps: SKIPPED_MAX };

function load(context: Context, owner: DeviceAddress): Group | undefined {
  const stored = context.state.get(slotOf(context, owner));
  const clientConfig = { ...defaultClientConfig, keyRetentionConfig };
  return stored && { ...mls.decodeGroupState(stored, 0)![0], clientConfig };
}

/** Messages arrive in order, so the keys of earlier epochs are not kept. */
function save(context: Context, owner: DeviceAddress, group: Group | undefined): void {
  context.state.set(
    slotOf(context, owner),
    group && mls.encodeGroupState({ ...group, historicalReceiverData: new Map() }),
  );
}
