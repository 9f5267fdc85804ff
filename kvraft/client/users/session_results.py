"""The results of device and session calls, as frozen values of plain Python types."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from enum import StrEnum

from kvraft.client.conversion import convert
from kvraft.client.results import Header
from kvraft.v1 import session_pb2


class OpenMode(StrEnum):
    """The behavior of `open` when the device already has a session."""

    TAKE_OVER = "take-over"
    """Replace the existing session."""
    FAIL_IF_OPEN = "fail-if-open"
    """Raise AlreadyExists (SESSION_OPEN)."""


@dataclass(frozen=True, slots=True)
class Device:
    """A device of a user."""

    device_id: str
    label: str
    """The display name of the device."""
    create_revision: int
    """The revision at which the device was registered."""
    create_time: datetime
    revoke_time: datetime | None
    """The device's tokens issued up to this time are revoked; None if it was never logged out
    individually."""
    last_seen_time: datetime | None = field(default=None, compare=False)
    """When the device's last session ended; None if that is not recorded."""
    connected: bool = field(default=False, compare=False)
    """Whether the device has a session. Set only by `list_devices`."""

    @classmethod
    def of(cls, message: session_pb2.Device) -> Device:
        return convert(cls, message)


@dataclass(frozen=True, slots=True)
class Session:
    """A device's connection to a gateway."""

    user_id: str
    device_id: str
    epoch: int
    """The revision that opened the session, used as a fencing token. Higher epochs supersede lower ones."""
    lease_id: int
    """ID of the lease to which the session is attached."""
    gateway_address: str
    """Address of the gateway that holds the connection."""
    info: bytes
    """Opaque application data."""
    open_time: datetime

    @classmethod
    def of(cls, message: session_pb2.Session) -> Session:
        return convert(cls, message)


@dataclass(frozen=True, slots=True)
class RegisterDeviceResult:
    header: Header
    device: Device
    created: bool
    """Whether this call created the device."""
    device_set_revision: int
    """The revision at which the user's set of devices last changed."""


@dataclass(frozen=True, slots=True)
class DeviceList:
    header: Header
    devices: tuple[Device, ...]
    """The user's devices (at most 6), in registration order."""
    device_set_revision: int
    """The revision at which the user's set of devices last changed."""
    revoke_time: datetime | None
    """The user's tokens issued up to this time are revoked; None if never logged out on all devices."""


@dataclass(frozen=True, slots=True)
class RemoveDeviceResult:
    header: Header
    purged_messages: int
    """Number of queued messages deleted with the device."""
    device_set_revision: int
    """The revision at which the user's set of devices last changed."""
    login_unknown: bool = False
    """Whether the device had no login time, so its refreshed tokens are still accepted."""


@dataclass(frozen=True, slots=True)
class OpenSessionResult:
    header: Header
    session: Session
    replaced_epoch: int
    """Epoch of the replaced session (0: none)."""


@dataclass(frozen=True, slots=True)
class CloseSessionResult:
    header: Header
    closed: bool
    """Whether this call closed the session."""


@dataclass(frozen=True, slots=True)
class RevokeSessionsResult:
    header: Header
    closed_sessions: int
    """Number of sessions closed."""
    revoke_time: datetime
    """Tokens issued up to this time are revoked."""
    login_unknown: bool = False
    """For one device: whether it has no login time, so its refreshed tokens are still accepted."""


@dataclass(frozen=True, slots=True)
class GetSessionResult:
    header: Header
    session: Session


@dataclass(frozen=True, slots=True)
class SessionPage:
    header: Header
    sessions: tuple[Session, ...]
    """The sessions, ordered by user and device."""
    next_page_token: str
    """Token of the next page; empty on the last one."""
    unavailable_cell_ids: tuple[int, ...] = ()
    """With `allow_partial`, the cells that this page has skipped."""


@dataclass(frozen=True, slots=True)
class Presence:
    """A user's online status, as visible to the viewer."""

    user_id: str
    online: bool
    """Whether any device has a session."""
    last_seen_day: date | None
    """For an offline user, the UTC date on which the last session ended; None if there was none or it is
    hidden from the viewer."""
    unavailable: bool = False
    """Whether the user's cell is unavailable, so that their presence is unknown. In a watch, the other fields
    may keep their last values."""

    @classmethod
    def of(cls, message: session_pb2.GetPresenceResponse.Presence) -> Presence:
        seen = message.HasField("last_seen_day")
        return convert(
            cls, message, last_seen_day=message.last_seen_day.ToDatetime(UTC).date() if seen else None
        )


@dataclass(frozen=True, slots=True)
class PresenceResult:
    header: Header
    presences: tuple[Presence, ...]
    """One entry per requested user, in request order."""
