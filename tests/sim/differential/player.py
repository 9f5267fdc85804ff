"""Runs a script on one cluster, and checks it after each step."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from hashlib import sha256

from google.protobuf.message import Message

from kvraft.api.limits import DAY_MS
from kvraft.api.shards import SHARDS, shard_of
from kvraft.machine import features
from kvraft.machine.users.media import media_links, media_rows
from kvraft.v1 import admin_pb2, contact_pb2, group_pb2, media_pb2, message_pb2, session_pb2, settings_pb2
from tests.sim.cells.cluster import World
from tests.sim.differential import steps
from tests.sim.differential.checker import Checker, Kind, destination
from tests.sim.differential.cluster import Client
from tests.sim.differential.directories import Directories
from tests.sim.differential.faults import SKEW_MS_MAX, Faults
from tests.sim.differential.model import ACCEPTED, Model
from tests.sim.differential.steps import LARGE_BYTES, PERIOD_S, is_group

TRACE_COLUMNS = (
    "step, time, cells of the author and the destination, channel back to the author, call, result"
)
STEP_S_MAX = 40
"""Longer than any series of lost calls and elections, and shorter than a hold."""
_PATIENCE_S = (0.3, 2.0)
"""When a user who waits for an effect gets their own channels back, and when all channels."""
_BACKGROUND_S = 2.0
"""For what the manual promises within a second: timers, and the news of an erasure in other cells."""


@dataclass(frozen=True)
class Finding:
    """`subject` is the user or group that was read, if any."""

    kind: Kind
    cells: int
    step: int
    subject: str
    text: str


class Diverged(Exception):
    """The model cannot follow the cluster any further."""


class Player:
    """Continues after a finding for as long as the model can follow."""

    def __init__(self, world: World, faults: Faults, script: list[steps.Step], level: int) -> None:
        self._world, self._faults, self._script, self._level = world, faults, script, level
        self._model = Model(has_delays=len(world.cells) > 1)
        self._client = Client(world)
        self._checker = Checker(self._model, self._client, self.report, self._record)
        self._skew_s = 2 * SKEW_MS_MAX / 1_000 if level < features.HELD_IDS else 0
        """The pause between the owners of an ID, whom receipts tell apart by time."""
        self._directories = Directories(self._model, self._client, self.report)
        self._index = 0
        self._start_s = world.epoch_ms // 1_000
        self._awaited = ""
        self._committed = asyncio.Event()
        self.findings: list[Finding] = []
        self.observations: dict[tuple, object] = {}
        self.trace: dict[int, str] = {}
        """By step, with the columns of `TRACE_COLUMNS`."""
        world.observers.append(self)

    def report(self, kind: Kind, subject: str, text: str) -> None:
        self.findings.append(Finding(kind, len(self._world.cells), self._index, subject, text))

    def _record(self, key: tuple, value: object) -> None:
        self.observations[self._index, *key] = value

    def begin(self, *_: object) -> None:
        """As an observer of the world, it needs only the end of each entry."""

    write = begin

    def end(self, _answer: object) -> None:
        self._committed.set()

    async def run(self) -> None:
        await self._faults.set_up()
        try:
            while self._index < len(self._script):
                async with asyncio.timeout(STEP_S_MAX):
                    await self._play(self._script[self._index])
                self._index += 1
        except TimeoutError:
            self.report(Kind.STUCK, "", f"it has waited {STEP_S_MAX} s for {self._awaited}")
        except Diverged:
            pass

    async def _play(self, step: steps.Step) -> None:
        self._world.fault_rate = self._faults.rate
        self._awaited = "a response, or for moves and channels"
        self._note(self._index, "")
        match step:
            case steps.Fault():
                await self._faults.apply(step)
                self._model.apply(step)
            case steps.Elapse():
                await asyncio.sleep(_BACKGROUND_S)
                self._world.epoch_ms += PERIOD_S * 1_000
                await asyncio.sleep(_BACKGROUND_S)
                self._model.apply(step)
                await self._drain()
            case steps.Drain():
                await self._drain()
            case steps.AwaitDepartures():
                members = {each.user for each in self._model.groups[step.group].members}

                async def has_departed() -> bool:
                    return await self._checker.members(step.group) <= members

                await self._until(step.group, has_departed, f"{step.group} to have only {sorted(members)}")
                self._model.apply(step)
            case steps.Write():
                await self._write(step)

    async def _drain(self) -> None:
        await self._faults.drain()
        self._model.apply(steps.Drain())
        await self._checker.check_everybody()
        await self._directories.check()

    def _note(self, index: int, result: str) -> None:
        step, cells = self._script[index], self._world.cells[0].leader.cells
        owners = [owner for each in ("user", "to") if (owner := getattr(step, each, ""))]
        route = ">".join(str(cells.owner_of(each)) for each in owners)
        fault = self._faults.describe(owners[-1], owners[0]) if owners else ""
        self.trace[index] = (
            f"{self._world.loop.time():7.3f} s  {route:3} {fault:7}  {step}  {result}".rstrip()
        )

    # --- writes -----------------------------------------------------------------------------------

    async def _write(self, step: steps.Write) -> None:
        """Makes a call and the instant replies that follow it, then checks their authors."""
        model, first = self._model, self._index
        if (
            isinstance(step, steps.Register | steps.RemoveDevice | steps.Block)
            and step.user in model.accounts
        ):
            await self._checker.check_queues(model.accounts[step.user])  # learns which effects have arrived
        if model.results(step) != {ACCEPTED} or model.awaits_share(step):
            self._world.fault_rate = (
                0  # a refused send is not recorded, so a late duplicate could be accepted
            )
        calls = [self._world.spawn(self._call(step))]
        while getattr(reply := self._script[first + len(calls)], "answers", ""):
            await self._queued(reply.user, reply.device, [reply.answers])
            calls.append(self._world.spawn(self._call(reply)))
        for self._index, response in enumerate(await asyncio.gather(*calls), first):
            await self._conclude(self._script[self._index], response)
        for each in reversed(self._script[first : self._index + 1]):
            await self._check_author(each)

    async def _conclude(self, step: steps.Write, response: Message | str) -> None:
        result, expected = response if isinstance(response, str) else ACCEPTED, self._model.results(step)
        position = self._checker.positions.get(step.message) if isinstance(step, steps.Send) else None
        self._note(self._index, f"-> {result}" + (f" at {position}" if position else ""))
        self._record(("response",), response)
        if result not in expected:
            is_inherited = expected == {"NOT_MEMBER"} and self._was_member(step.user, step.to)
            kind = Kind.INHERITED if is_inherited else Kind.RESPONSE
            self.report(kind, step.user, f"the result is {result}, not {' or '.join(sorted(expected))}")
            if result != ACCEPTED:
                await self._drain()  # which may show the cause
            raise Diverged
        if result != ACCEPTED:
            return
        if isinstance(step, steps.Import):
            await self._learn_positions(step)
        is_inherited = isinstance(step, steps.AddMember) and self._was_member(step.member, step.to)
        for field, value in self._model.apply(step).items():
            if (found := getattr(response, field)) != value:
                kind = Kind.INHERITED if is_inherited else Kind.RESPONSE
                self.report(kind, step.user, f"`{field}` is {found}, not {value}")
                raise Diverged
        if isinstance(step, steps.Send) and step.file and is_group(step.to) and self._is_unchecked(step):
            self._model.messages[step.message].is_unchecked = True
            self._world.note("unchecked grant")
        if isinstance(step, steps.Register):
            await self._directories.upload(step.user, step.device, b"key %d" % self._index)

    def _is_unchecked(self, step: steps.Send) -> bool:
        """Reads the grant, because no response shows that a fault has hit the read of the blocks."""
        message = message_pb2.Message(message_id=step.message, sender_id=step.user, group_id=step.to)
        digest = media_rows.digest_of(message)
        links = (link for cell in self._world.cells for _, link in media_links.links_of(cell.state, digest))
        return any(link.share.is_unchecked for link in links)

    def _was_member(self, user: str, group: str) -> bool:
        return user in self._model.erased and group in self._model.erased[user].groups

    async def _check_author(self, step: steps.Write) -> None:
        account, checker = self._model.accounts.get(step.user), self._checker
        if account is None:
            return
        if isinstance(step, steps.SetRetention):

            async def is_trimmed() -> bool:
                direct = [each for each in account.views if not is_group(each)]
                return all([len(await checker.history(step.user, each)) <= step.count for each in direct])

            await self._until("", is_trimmed, "the histories to be trimmed")
        if not isinstance(step, steps.Upload | steps.Block):
            # In turn, because a queue can prove an arrival that a concurrent read has missed.
            await checker.check_conversations(account, [getattr(step, "to", "")])
            await checker.check_queues(account)
        if isinstance(
            step,
            steps.Register | steps.CreateGroup | steps.DeleteGroup | steps.AddMember | steps.RemoveMember,
        ):
            await checker.check_groups(account)
        if isinstance(step, steps.RemoveDevice) and step.device not in account.devices:
            await checker.check_removed(step.user, step.device)
        if file := getattr(step, "file", ""):
            await checker.check_file(account, file)

    async def _call(self, step: steps.Write) -> Message | str:
        write, user = self._client.write, {"user_id": step.user}
        match step:
            case steps.Register():
                return await self._register(step)
            case steps.RemoveDevice():
                return await write(session_pb2.RemoveDeviceRequest(device_id=step.device, **user))
            case steps.DeleteGroup():
                return await self._delete_group(step)
            case steps.Erase():
                await asyncio.sleep(self._skew_s)
                return await write(admin_pb2.EraseUserRequest(**user))
            case steps.Block(scope=0):
                return await write(contact_pb2.UnblockUserRequest(blocked_id=step.other, **user))
            case steps.Block():
                return await write(
                    contact_pb2.BlockUserRequest(blocked_id=step.other, scope=step.scope, **user)
                )
            case steps.SetRetention():
                settings = {"history_retention": {"max_messages": step.count}}
                return await write(settings_pb2.UpdateUserSettingsRequest(settings=settings, **user))
            case steps.Upload():
                return await self._upload(step)
            case steps.Send():
                return await self._send(step)
            case steps.Change():
                target = {"message_id": step.message, "sender_id": step.user, "device_id": step.device}
                target |= destination(step.to)
                if self._model.messages[step.message].is_imported:  # it has no deduplication record
                    target["revision"] = self._checker.positions[step.message]
                if step.payload is None:
                    return await write(message_pb2.DeleteMessageRequest(**target))
                return await write(message_pb2.EditMessageRequest(payload=step.payload.encode(), **target))
            case steps.React():
                return await self._react(step)
            case steps.Acknowledge():
                seqs = await self._queued(step.user, step.device, step.names)
                return await write(
                    message_pb2.AcknowledgeMessagesRequest(device_id=step.device, seqs=seqs, **user)
                )
            case steps.MarkRead():
                return await self._mark_read(step)
            case steps.ImportGroup():
                members = [{"user_id": each} for each in step.members]
                return await write(group_pb2.ImportGroupRequest(group={"group_id": step.to}, members=members))
            case steps.Import():
                return await self._import(step)
            case steps.CreateGroup():
                group = {"group_id": step.to, "membership_events": step.events}
                group["history_retention"] = {"max_messages": step.retention}
                return await write(
                    group_pb2.CreateGroupRequest(group=group, owner_id=step.user, member_ids=step.members)
                )
        is_added = isinstance(step, steps.AddMember)
        request = group_pb2.AddGroupMembersRequest if is_added else group_pb2.RemoveGroupMembersRequest
        return await write(request(group_id=step.to, user_ids=[step.member], actor_id=step.user))

    async def _import(self, step: steps.Import) -> Message | str:
        """Like kvctl, asks the peer's cell about the messages that only it can compare."""
        request = self._import_request(step)
        response = await self._client.write(request)
        if isinstance(response, str) or not (response.is_sharded and step.peer):
            return response
        hidden = [at for at, each in enumerate(response.outcomes) if each == response.OUTCOME_CHANGED_BY_USER]
        if hidden:
            reverse = self._import_request(replace(step, to=step.peer, peer=step.to, messages=(), read=()))
            reverse.validate_only = True
            reverse.messages.extend(request.messages[at] for at in hidden)
            if isinstance(compared := await self._client.write(reverse), str):
                return compared
            for at, outcome in zip(hidden, compared.outcomes, strict=True):
                response.outcomes[at] = outcome
        return response

    def _import_request(self, step: steps.Import) -> message_pb2.ImportHistoryRequest:
        request = message_pb2.ImportHistoryRequest(peer_id=step.peer, **destination(step.to))
        if self._level < features.SAFE_IMPORTS:  # as kvctl does
            request.update_views = request.keep_user_reactions = True
        for send in step.messages:
            message = {"message_id": send.message, "sender_id": send.user, **destination(send.to)}
            message |= {"content_type": message_pb2.CONTENT_TYPE_TEXT, "payload": send.message.encode()}
            item = request.messages.add(message=message, reply_to_message_id=send.reply_to)
            item.message.original_time.seconds = int(send.message[1:])
            if send.file:
                item.message.media.uri = f"kvraft://media/{send.user}/{send.file}"
            for name, user, value in step.reactions:
                if name == send.message:
                    item.reactions.add(user_id=user, value=value.encode())
        for user, name in step.read:
            request.read_times.add(user_id=user, time={"seconds": int(name[1:])})
        return request

    async def _learn_positions(self, step: steps.Import) -> None:
        """An import's response has no revisions, so they are read where some user sees the message."""
        sides = [(step.to, step.peer), (step.peer, step.to)] if step.peer else []
        for user, name in sides or [(each.user, step.to) for each in self._model.groups[step.to].members]:
            for entry in await self._checker.history(user, name):
                if entry.message.HasField("original_time"):
                    request = message_pb2.SendMessageRequest(message=entry.message, keep_history=True)
                    self._checker.note_sent(request, entry.revision)

    async def _register(self, step: steps.Register) -> Message | str:
        is_reused = step.user in self._model.erased and step.user not in self._model.accounts
        pause_s = self._skew_s if is_reused else 0
        await asyncio.sleep(pause_s)
        request = session_pb2.RegisterDeviceRequest(user_id=step.user, device_id=step.device)
        response = await self._client.write(request)
        await asyncio.sleep(pause_s)
        return response

    async def _delete_group(self, step: steps.DeleteGroup) -> Message | str:
        response = await self._client.write(
            group_pb2.DeleteGroupRequest(group_id=step.to, actor_id=step.user)
        )
        if any(each.send.file and each.send.to == step.to for each in self._model.messages.values()):
            await asyncio.sleep(_BACKGROUND_S)  # a timer ends the access to its files
        return response

    async def _upload(self, step: steps.Upload) -> Message | str:
        """Writes the two commands of an upload. The media store is not simulated."""
        digest = sha256(step.file.encode()).digest()
        file = {"user_id": step.user, "media_id": step.file, "object_name": digest[:16], "timeout_ms": DAY_MS}
        await self._client.propose(
            reserve_media=file | {"mime_type": "image/png", "size_bytes": 2, "sha256": digest}
        )
        answer = await self._client.propose(
            update_upload=file | {"step": media_pb2.UpdateUploadCommand.STEP_COMMIT}
        )
        return answer if isinstance(answer, str) else answer.result.response

    async def _send(self, step: steps.Send) -> Message | str:
        model = self._model
        request = message_pb2.SendMessageRequest(keep_history=step.history, copy_to_sender=step.copy)
        request.message.CopyFrom(
            message_pb2.Message(
                message_id=step.message,
                sender_id=step.user,
                sender_device_id=step.device,
                content_type=message_pb2.CONTENT_TYPE_TEXT,
                payload=step.message.encode().ljust(LARGE_BYTES if step.large else 0),
                request_receipt=step.receipt,
                reply_to_revision=self._checker.positions[step.reply_to] if step.reply_to else 0,
                silent=step.silent,
                scope_group_id=step.scope,
                system=step.system,
                **destination(step.to),
            )
        )
        if not is_group(step.to):  # for a group, this view reports only the members in its cell
            request.view = message_pb2.SEND_VIEW_SERVICE
        if step.due_s:
            request.deliver_time.seconds = self._start_s + step.due_s
        if step.file:
            request.message.media.uri = f"kvraft://media/{model.files[step.file].owner.user}/{step.file}"
        response = await self._as_any_client(request, step.user)
        if response == "MEDIA_NOT_FOUND" and model.awaits_share(step):
            await self._faults.drain()
            response = await self._client.write(request)
        if not isinstance(response, str):
            self._checker.note_sent(request, response.header.revision)
        return response

    async def _until_shown(self, step: steps.InConversation) -> None:
        async def is_shown() -> bool:
            entries = await self._checker.history(step.user, step.to)
            return any(each.message.message_id == step.message for each in entries)

        await self._until(step.user, is_shown, f"{step.message} in the history of {step.user}")

    async def _react(self, step: steps.React) -> Message | str:
        if self._model.results(step) == {ACCEPTED} and self._model.has_target(step):
            await self._until_shown(step)
        request = message_pb2.SetReactionRequest(
            user_id=step.user,
            device_id=step.device,
            revision=self._checker.positions[step.message],
            value=step.value.encode(),
            **destination(step.to, "peer_id"),
        )
        return await self._client.write(request)

    async def _mark_read(self, step: steps.MarkRead) -> Message | str:
        if step.to in self._model.accounts[step.user].views:
            await self._until_shown(step)
        request = message_pb2.MarkReadRequest(
            user_id=step.user,
            device_id=step.device,
            through_revision=self._checker.positions.get(step.message, 1),
            suppress_receipt=step.private,
            **destination(step.to, "peer_id"),
        )
        return await self._as_any_client(request, step.user)

    async def _as_any_client(self, request: Message, user: str) -> Message | str:
        """Two of three steps take the chat SDK's path, and the others a library's."""
        return await (self._client.call(request, user) if self._index % 3 else self._client.write(request))

    # --- waiting ----------------------------------------------------------------------------------

    async def _queued(self, user: str, device: str, names: list[str]) -> list[int]:
        """Waits until messages are in a queue. Returns their sequence numbers."""
        seqs = {}

        async def are_queued() -> bool:
            deliveries = await self._checker.pull(user, device)
            seqs.update((self._checker.name_of(each.message), each.seq) for each in deliveries)
            return all(each in seqs for each in names)

        await self._until(user, are_queued, f"{list(names)} in the queue of {user}/{device}")
        return [seqs[each] for each in names]

    async def _until(self, owner: str, condition: Callable[[], Awaitable[bool]], awaited: str) -> None:
        """Waits for something that a user must see before acting on it. Lifts as few faults as it can."""
        faults, started_s = self._faults, self._world.loop.time()
        before, self._awaited = self._awaited, awaited
        while True:
            self._committed.clear()
            if await condition():
                faults.exempt, self._awaited = set(), before
                return
            waited_s = self._world.loop.time() - started_s
            if owner and waited_s > _PATIENCE_S[0]:
                faults.exempt = set(range(SHARDS)) if waited_s > _PATIENCE_S[1] else {shard_of(owner)}
                faults.release()
            with suppress(TimeoutError):
                async with asyncio.timeout(_PATIENCE_S[0]):
                    await self._committed.wait()
