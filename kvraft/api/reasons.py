"""Every reason for which a call can fail: one table for nodes, the client library, kvctl and
docs/reference/errors.md.

A reason travels by its name, in `google.rpc.ErrorInfo`, and is stored by its number, with the answers that
wait for clients to ask again. Names and numbers are never given a second meaning.
"""

from __future__ import annotations

from enum import Enum
from typing import Literal

from kvraft.api.limits import (
    AHEAD_MS_MAX,
    BLOCKED_MAX,
    CONTACTS_MAX,
    DAY_MS,
    DEVICES_MAX,
    GROUPS_MAX,
    LIST_ANSWER_BYTES_MAX,
    LIST_WORK_MAX,
    MEMBERS_MAX,
    NODE_WATCHES_MAX,
    PREKEY_ALGORITHMS_MAX,
    PREKEYS_MAX,
    QUEUE_BYTES_MAX,
    QUEUE_MESSAGES_MAX,
    REMEMBERED_MS,
    REQUEST_BYTES_MAX,
    STREAM_WATCHES_MAX,
)

DOMAIN = "kvraft"
"""The domain of `google.rpc.ErrorInfo`."""
UNREAD = "unread"
"""In its metadata, where a stream was refused before anything was begun of what its caller sent."""

Applied = Literal["no", "unknown"]
"""Whether the call changed anything: for certain not, now and later; or it may have, or may still."""

Action = Literal["give up", "repeat", "repeat elsewhere", "register again"]
"""What a client library does with a call that failed so: tell its caller; send it again, to the same node or
better to another; or ask for another id first."""

Row = tuple[str, str, str, Applied, Action, int, int]


def _row(
    code: str,
    what: str,
    advice: str = "",
    *,
    applied: Applied = "no",
    action: Action = "give up",
    number: int = 0,
    retry_after_ms: int = 0,
) -> Row:
    return code, what, advice, applied, action, number, retry_after_ms


class Reason(Enum):
    """Why a call failed."""

    def __init__(  # noqa: PLR0917 - an enum hands its rows over in this way
        self,
        code: str,
        what: str,
        advice: str,
        applied: Applied,
        action: Action,
        number: int,
        retry_after_ms: int,
    ) -> None:
        self.code = code
        """The name of the gRPC code that goes with it."""
        self.what = what
        """What happened, for people. `{subject}` is the number it is about."""
        self.advice = advice
        """What the caller can do."""
        self.applied: Applied = applied
        self.action: Action = action
        self.number = number
        """Of a reason that commands are refused for: what stands for it on disk. Otherwise 0."""
        self.retry_after_ms = retry_after_ms
        """When it makes sense to try again; 0: that is not known."""

    # --- any call -------------------------------------------------------------------------------

    INVALID_ARGUMENT = _row(
        "INVALID_ARGUMENT", "the request breaks a rule or a limit, and the message names the field", number=90
    )
    NO_LEADER = _row(
        "UNAVAILABLE",
        "no leader was found in time, so nothing was proposed",
        "the cluster cannot decide now: retry, and if it lasts check with `kvctl status` that a majority of "
        "the nodes is up",
        action="repeat elsewhere",
        retry_after_ms=200,
    )
    NOT_LEADER = _row(
        "FAILED_PRECONDITION",
        "only the leader does this",
        "ask the leader, whom the error names",
        action="repeat elsewhere",
    )
    NOT_APPLIED = _row(
        "UNAVAILABLE",
        "the leader changed before the write was committed, and it is lost",
        "retry",
        action="repeat",
        retry_after_ms=50,
    )
    OUTCOME_UNKNOWN = _row(
        "UNAVAILABLE",
        "the write was proposed, and what became of it was not learnt in time",
        "read before you write again",
        applied="unknown",
        action="repeat",
    )
    SHUTTING_DOWN = _row(
        "UNAVAILABLE",
        "this node is stopping",
        "retry on another node",
        action="repeat elsewhere",
        retry_after_ms=50,
    )
    DIVERGED = _row(
        "UNAVAILABLE",
        "the state of this node differs from a majority's, so it serves nobody until it is reseeded",
        "retry on another node; `kvctl status` names the one that has to be reseeded",
        action="repeat elsewhere",
        retry_after_ms=50,
    )
    OVERLOADED = _row(
        "RESOURCE_EXHAUSTED", "too much waits already", "send less, or retry later", retry_after_ms=200
    )
    NO_SPACE = _row(
        "RESOURCE_EXHAUSTED",
        "a node is nearly full, so writes that grow the state are refused",
        "free disk space there, or delete keys or messages; reads, deletes and acknowledgements go on, and "
        "writes resume by themselves; `kvctl alarm list` says more",
        retry_after_ms=1_000,
    )
    REVISION_NOT_REACHED = _row(
        "DEADLINE_EXCEEDED",
        "this node did not come as far as `min_revision` in time",
        "wait longer, ask another node, or read linearizably",
        action="repeat elsewhere",
    )
    SLOW_READER = _row(
        "UNAVAILABLE",
        "the caller took no page of the stream in time, and an unread stream holds disk space",
        "read on behind the last key, and take the pages as they come",
        action="repeat",
    )
    UNIMPLEMENTED = _row(
        "UNIMPLEMENTED",
        "this port has no such method",
        "it looks like a peer port, another program, or a node of an older version: give the client "
        "addresses of the nodes",
        action="repeat elsewhere",
    )
    INTERNAL = _row(
        "INTERNAL",
        "a bug or a broken disk, of which the log of the node says more",
        "read before you write again",
        applied="unknown",
    )

    FEATURE_LEVEL = _row(
        "FAILED_PRECONDITION",
        "this needs a higher feature level than the cluster is at",
        "once every node runs the new version, `kvctl upgrade finalize` raises it",
    )

    # --- members of the cluster -----------------------------------------------------------------

    NODE_NOT_FOUND = _row(
        "NOT_FOUND", "the cluster has no member with this id", "`kvctl member list` shows its members"
    )
    NODE_ADDRESS_TAKEN = _row(
        "ALREADY_EXISTS", "another member has this address", "remove that member first, or use another port"
    )
    MEMBERS_CHANGING = _row(
        "UNAVAILABLE",
        "members change one at a time, and another change is not committed yet",
        "retry",
        action="repeat",
        retry_after_ms=200,
    )
    NODE_BEHIND = _row(
        "FAILED_PRECONDITION",
        "the learner is not heard, or lacks what was committed long ago",
        "wait until it has caught up: then it votes by itself, unless it is a standby",
    )
    NODE_RUNS = _row(
        "FAILED_PRECONDITION",
        "the member runs, and its data is in use",
        "stop it, and move its data directory aside",
    )
    MAJORITY_AT_RISK = _row(
        "FAILED_PRECONDITION",
        "of those who would vote then, no majority is up and keeps up, so the cluster would stand still",
        "start the members that are down first, or remove one of those",
    )

    MEMBER_TOO_OLD = _row(
        "FAILED_PRECONDITION",
        "a member cannot do the feature level, or was not heard yet",
        "start the new version there, or remove the member; `kvctl upgrade status` shows who runs what",
    )

    # --- numbered writes ------------------------------------------------------------------------

    UNKNOWN_CLIENT = _row(
        "FAILED_PRECONDITION",
        "client {subject} is not registered, or was forgotten because it was idle",
        "register again; an earlier call with the same number may have been applied",
        action="register again",
        number=1,
    )
    STALE_SEQUENCE = _row(
        "FAILED_PRECONDITION",
        "number {subject} is below `first_unacknowledged`, so its answer is forgotten",
        "give new writes higher numbers; an earlier call with this one may have been applied",
        number=2,
    )
    TOO_MANY_UNACKNOWLEDGED = _row(
        "RESOURCE_EXHAUSTED",
        "too many answers wait for client {subject}",
        "raise `first_unacknowledged` to the lowest number whose answer is still wanted",
        number=3,
    )
    REQUEST_ID_REUSED = _row(
        "INVALID_ARGUMENT",
        "number {subject} was used for another request, whose answer is kept",
        "give every new write a new number",
        number=8,
    )
    IDEMPOTENCY_KEY_REUSED = _row(
        "INVALID_ARGUMENT",
        "the idempotency key was used for another request, whose answer is kept",
        "give every new write a new key",
        number=67,
    )
    ANSWER_TOO_LARGE = _row(
        "RESOURCE_EXHAUSTED",
        "the write was applied, but what it answers is too large to be sent or kept",
        "read what it wrote, and ask for less next time",
        applied="unknown",
        action="repeat",
        number=7,
    )

    ANSWER_ERASED = _row(
        "FAILED_PRECONDITION",
        "the request came before, and was done or refused then; its answer was erased since, with a user",
        "read what it would have written",
        applied="unknown",
        number=68,
    )

    # --- keys, transactions, watches, leases ----------------------------------------------------

    RANGE_TOO_LARGE = _row(
        "RESOURCE_EXHAUSTED",
        "the transaction compares, deletes or reads more than it may",
        "ask for less",
        number=6,
    )
    TOO_MUCH_WORK = _row(
        "RESOURCE_EXHAUSTED",
        f"the commands before it took {LIST_WORK_MAX:,} units of work or answered "
        f"{LIST_ANSWER_BYTES_MAX >> 10} KiB, all that one batch may",
        "send it again in a batch of its own",
        action="repeat",
        number=9,
    )
    CANCELED = _row("CANCELLED", "the client ended the watch")
    COMPACTED = _row(
        "OUT_OF_RANGE",
        "changes were asked for that are older than the history that is kept",
        "read everything, and watch from the revision after that of the answer; or ask another node",
        action="repeat elsewhere",
    )
    SLOW_CONSUMER = _row(
        "ABORTED",
        "the stream was cut off because its caller did not read it",
        "go on from where it ended, and take what comes",
        action="repeat",
    )
    TOO_MANY_WATCHES = _row(
        "RESOURCE_EXHAUSTED",
        f"a stream has at most {STREAM_WATCHES_MAX:,} watches, and a node {NODE_WATCHES_MAX:,} ranges",
        "open another stream, or ask another node",
    )
    LEASE_NOT_FOUND = _row(
        "NOT_FOUND", "lease {subject} does not exist or has ended", "grant another one", number=4
    )
    LEASE_EXISTS = _row("ALREADY_EXISTS", "lease {subject} exists already", "choose another id", number=5)

    # --- users, devices, sessions ---------------------------------------------------------------

    USER_NOT_FOUND = _row("NOT_FOUND", "there is no such user", "register a device for them first", number=20)
    DEVICE_NOT_FOUND = _row("NOT_FOUND", "the user has no such device", "register it first", number=21)
    TOO_MANY_DEVICES = _row(
        "RESOURCE_EXHAUSTED",
        f"the user has {DEVICES_MAX} devices, as many as a user may have",
        "remove one first",
        number=22,
    )
    LAST_DEVICE = _row(
        "FAILED_PRECONDITION",
        "it is the user's last device",
        "erase the user instead, or add another device",
        number=23,
    )
    LEASE_EXPIRED = _row(
        "FAILED_PRECONDITION",
        "the lease that the session was to belong to does not exist or has ended",
        "grant a new one for the session",
        number=24,
    )
    SESSION_OPEN = _row(
        "ALREADY_EXISTS", "the device has a session", "take it over, or close it first", number=25
    )
    SESSION_NOT_FOUND = _row("NOT_FOUND", "the device has no session: it is not connected, or not registered")
    SESSION_SUPERSEDED = _row(
        "ABORTED",
        "the epoch is not that of the device's session, which ended or was taken over",
        "open a session again if this device is to be served here",
        number=26,
    )
    SESSION_CLOSED = _row("ABORTED", "the session was closed")
    SESSION_EXPIRED = _row("ABORTED", "the session ended with its lease", "open another one")
    SESSION_REVOKED = _row("UNAUTHENTICATED", "the user was logged out", "sign in again")

    # --- prekeys --------------------------------------------------------------------------------

    IDENTITY_KEY_MISSING = _row(
        "FAILED_PRECONDITION", "the device has no identity key yet", "upload it first", number=27
    )
    TOO_MANY_PREKEYS = _row(
        "RESOURCE_EXHAUSTED",
        f"the device would have more than {PREKEYS_MAX} one-time prekeys of an algorithm, or more than "
        f"{PREKEY_ALGORITHMS_MAX} algorithms",
        "upload as many as are missing: `CountPrekeys` tells how many there are",
        number=28,
    )

    # --- contacts -------------------------------------------------------------------------------

    CONTACT_NOT_FOUND = _row("NOT_FOUND", "the user has no such contact", number=30)
    ETAG_MISMATCH = _row(
        "ABORTED", "it was changed since its etag was read", "read it again, and decide anew", number=31
    )
    TOO_MANY_CONTACTS = _row(
        "RESOURCE_EXHAUSTED",
        f"the user would have more than {CONTACTS_MAX:,} contacts",
        "delete some first",
        number=32,
    )
    TOO_MANY_BLOCKED = _row(
        "RESOURCE_EXHAUSTED",
        f"the user would have blocked more than {BLOCKED_MAX:,} others",
        "unblock some first",
        number=33,
    )
    RESYNC_REQUIRED = _row(
        "OUT_OF_RANGE",
        "what was deleted since that revision is not remembered any more",
        "list everything again, and go on from there",
    )

    # --- groups ---------------------------------------------------------------------------------

    GROUP_NOT_FOUND = _row("NOT_FOUND", "there is no such group", number=40)
    GROUP_EXISTS = _row("ALREADY_EXISTS", "a group has this id already", "choose another", number=41)
    GROUP_FULL = _row(
        "RESOURCE_EXHAUSTED", f"the group would have more than {MEMBERS_MAX:,} members", number=42
    )
    NOT_ADMIN = _row("PERMISSION_DENIED", "the actor's role in the group does not allow it", number=43)
    NOT_MEMBER = _row("PERMISSION_DENIED", "the actor or sender is not a member of the group", number=44)
    LAST_OWNER = _row(
        "FAILED_PRECONDITION",
        "the group would be left without an owner",
        "make another member an owner first",
        number=45,
    )
    MEMBER_NOT_FOUND = _row("NOT_FOUND", "the user is not a member of the group", number=46)
    TOO_MANY_GROUPS = _row(
        "RESOURCE_EXHAUSTED", f"a user would be in more than {GROUPS_MAX:,} groups", number=47
    )

    # --- rights ---------------------------------------------------------------------------------

    CREDENTIALS_MISSING = _row(
        "UNAUTHENTICATED",
        "the call says not who makes it",
        "show a token (`authorization: Bearer ...`), or a certificate of a principal",
    )
    CREDENTIALS_INVALID = _row(
        "UNAUTHENTICATED", "the token is not valid, or not any more", "get another one"
    )
    FORBIDDEN = _row(
        "PERMISSION_DENIED",
        "no role of the caller grants this",
        "see `kvctl auth whoami`, and ask for the role",
    )
    RIGHTS_CHANGED = _row(
        "UNAVAILABLE",
        "what the caller may do has changed since the stream was opened",
        "open it again; of a write that was under way, read before you write again",
        applied="unknown",
        action="repeat",
        retry_after_ms=50,
    )
    CALLER_CHANGED = _row(
        "UNAVAILABLE",
        "what the caller may do was changed before the write was applied",
        "retry",
        action="repeat",
        number=65,
        retry_after_ms=50,
    )
    RATE_LIMITED = _row(
        "RESOURCE_EXHAUSTED",
        "the caller asks for more operations a second than it may",
        "send less, or ask for more: `operations_per_second` of the principal or issuer",
        retry_after_ms=200,
    )
    ISSUER_NOT_FOUND = _row("NOT_FOUND", "there is no such issuer", number=66)
    PRINCIPAL_NOT_FOUND = _row("NOT_FOUND", "there is no such principal", number=60)
    ROLE_NOT_FOUND = _row("NOT_FOUND", "there is no such role", number=61)
    TOKEN_NOT_FOUND = _row("NOT_FOUND", "there is no such token", number=62)
    TOO_MANY_RIGHTS = _row(
        "RESOURCE_EXHAUSTED", "there are {subject} of them already", "delete what is not used", number=63
    )
    NO_ADMIN = _row(
        "FAILED_PRECONDITION",
        "no valid token would be left whose principal may change rights, so nobody could come in any more",
        "first make another principal with the role admin, and a token for them",
        number=64,
    )

    # --- messages -------------------------------------------------------------------------------

    MESSAGE_ID_REUSED = _row(
        "INVALID_ARGUMENT",
        "the sender has sent another message under this id to the same destination within "
        f"{REMEMBERED_MS * 24 // DAY_MS} hours",
        "give each message an id of its own",
        number=50,
    )
    QUEUE_FULL = _row(
        "RESOURCE_EXHAUSTED",
        f"the queues of all devices are full: {QUEUE_MESSAGES_MAX:,} messages, or "
        f"{QUEUE_BYTES_MAX >> 20} MiB",
        "send again when some were acknowledged",
        number=51,
    )
    SEQ_NOT_GIVEN = _row(
        "INVALID_ARGUMENT",
        "an acknowledgement names a number that no message of the queue has had yet",
        number=52,
    )
    TIME_NOT_AHEAD = _row(
        "INVALID_ARGUMENT",
        "by the cluster's time, the message's expiration has passed already, or a time that was given is "
        f"more than {AHEAD_MS_MAX // DAY_MS} days ahead",
        number=53,
    )

    # --- said by the client library -------------------------------------------------------------

    CONNECT_FAILED = _row(
        "UNAVAILABLE",
        "the node could not be reached",
        "check the address, and that the node runs",
        action="repeat elsewhere",
    )
    CONNECTION_LOST = _row(
        "UNAVAILABLE",
        "the connection broke before the answer came",
        "read before you write again",
        applied="unknown",
        action="repeat elsewhere",
    )
    MESSAGE_TOO_LARGE = _row(
        "RESOURCE_EXHAUSTED",
        "the request is too large to be sent",
        f"send at most {REQUEST_BYTES_MAX >> 20} MiB in one call",
    )


_OF_NUMBER = {reason.number: reason for reason in Reason if reason.number}


def stored_reason(number: int) -> Reason:
    """Returns the reason that stands on disk as `number`."""
    return _OF_NUMBER[number]
