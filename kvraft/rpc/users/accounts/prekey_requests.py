"""Validation of the requests of PrekeyService. Each check raises RequestError."""

from __future__ import annotations

from kvraft.api.limits import PREKEYS_MAX
from kvraft.rpc.core.rules import invalid
from kvraft.rpc.validation.checks import check_bytes, check_device_id, check_id, check_new_id, check_user_id
from kvraft.rpc.validation.edit_checks import check_different
from kvraft.rpc.validation.field_rules import validator
from kvraft.v1 import prekey_pb2

KEY_BYTES_MAX = 4_096
ALGORITHM_BYTES_MAX = 32


@validator(prekey_pb2.UploadPrekeysRequest)
def check_upload_prekeys(request: prekey_pb2.UploadPrekeysRequest) -> None:
    """Checks an UploadPrekeys."""
    check_user_id("user_id", request.user_id)
    check_device_id("device_id", request.device_id)
    check_bytes("identity_key", request.identity_key, KEY_BYTES_MAX)
    if request.HasField("signed_prekey"):
        _check_prekey("signed_prekey", request.signed_prekey)
    for position, each in enumerate(request.sets):
        _check_set(f"sets[{position}]", each)
    check_different("sets", [each.algorithm for each in request.sets])
    if (threshold := request.low_prekey_threshold) > PREKEYS_MAX:
        raise invalid("low_prekey_threshold", f"is {threshold:,}; 0 to {PREKEYS_MAX} are allowed")


@validator(prekey_pb2.TakePrekeysRequest)
def check_take_prekeys(request: prekey_pb2.TakePrekeysRequest) -> None:
    """Checks a TakePrekeys."""
    check_user_id("user_id", request.user_id)
    for position, device_id in enumerate(request.device_ids):
        check_device_id(f"device_ids[{position}]", device_id)
    if request.actor_id:
        check_user_id("actor_id", request.actor_id)
        check_new_id("actor_id", request.actor_id)


def _check_set(field: str, prekeys: prekey_pb2.PrekeySet) -> None:
    check_id(f"{field}.algorithm", prekeys.algorithm, ALGORITHM_BYTES_MAX)
    check_new_id(f"{field}.algorithm", prekeys.algorithm)
    for position, prekey in enumerate(prekeys.one_time):
        _check_prekey(f"{field}.one_time[{position}]", prekey)
    check_different(f"{field}.one_time", [prekey.key_id for prekey in prekeys.one_time])
    if prekeys.HasField("last_resort"):
        _check_prekey(f"{field}.last_resort", prekeys.last_resort)


def _check_prekey(field: str, prekey: prekey_pb2.Prekey) -> None:
    if not prekey.key_id:
        raise invalid(f"{field}.key_id", "is 0; key IDs start at 1")
    if not prekey.data:
        raise invalid(f"{field}.data", "is empty")
    check_bytes(f"{field}.data", prekey.data, KEY_BYTES_MAX)
