"""The rate limit of GetDeviceDirectory."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace

import pytest

from kvraft.internal.v1 import command_pb2
from kvraft.rpc.users.accounts import prekey_service
from kvraft.v1 import prekey_pb2, prekey_pb2_grpc
from kvraft.wire.rate_limit import Pace
from tests.unit.rpc.conftest import Failed, Service


def test_an_end_user_who_reads_too_many_users_is_told_when_to_retry(
    service: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read(user_id: str) -> None:
        request = prekey_pb2.GetDeviceDirectoryRequest(user_id=user_id, group_id="g")
        service.call(prekey_pb2_grpc.PrekeyServiceStub(service.channel).GetDeviceDirectory, request)

    service.node.lead()
    now, call = SimpleNamespace(s=0.0), SimpleNamespace(is_end_user=True)
    monkeypatch.setattr(prekey_service, "Pace", partial(Pace, clock_s=lambda: now.s))
    monkeypatch.setattr(prekey_service, "CALL", SimpleNamespace(get=lambda _: call))
    monkeypatch.setattr(prekey_service, "DIRECTORY_USERS_BURST", 5)
    group = {"group": {"group_id": "g"}, "owner_id": "ada", "member_ids": ["bob", "cyd"]}
    devices = ({"register_device": {"user_id": each, "device_id": "phone"}} for each in ("ada", "bob", "cyd"))
    for user_data in (*devices, {"create_group": group}):
        command = command_pb2.Command(user_data=user_data).SerializeToString()
        service.runner.run(service.node.write(command, grows_state=True))

    read("ada")
    read("ada")
    with pytest.raises(Failed) as refused:
        read("ada")
    assert refused.value.reason == "RATE_LIMITED"
    assert refused.value.retry_after_ms == pytest.approx(20, abs=1)  # one user too many, at 50 per second
    read("bob")
    now.s += refused.value.retry_after_ms / 1_000
    read("ada")
    call.is_end_user = False
    read("ada")
