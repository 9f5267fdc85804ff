"""A worker that leases jobs over REST."""

from __future__ import annotations

import asyncio
import json
from typing import Any

from tests.unit.gateway.test_device_connections import Phones, phones
from tests.unit.gateway.test_device_life_cycle import call
from tests.unit.gateway.test_overload import Exchange, body


async def post(site: Phones, verb: str, **request: Any) -> tuple[int, Any]:
    line, headers = f"POST /v1/users/jobs/devices/pool/messages:{verb}", {"content-type": "application/json"}
    status, _, content = await Exchange(
        site.gateway, line, headers, body(json.dumps(request).encode())
    ).response()
    return status, json.loads(content)


async def add_job(site: Phones) -> None:
    await call(site, "SessionService/RegisterDevice", userId="jobs", deviceId="pool")
    message = {"messageId": "m1", "senderId": "app", "userId": "jobs", "contentType": "CONTENT_TYPE_TEXT"}
    await call(site, "MessageService/SendMessage", message=message)


def test_a_job_is_leased_extended_and_acknowledged() -> None:
    async def story() -> None:
        async with phones() as site:
            await add_job(site)
            _, leased = await post(site, "lease", wait="5s")
            (job,) = leased["deliveries"]
            lease = {"leaseRevision": leased["leaseRevision"]}
            _, extended = await post(
                site, "acknowledge", **lease, extendSeqs=[job["seq"]], leaseDuration="60s"
            )
            assert extended["lostSeqs"] == []
            assert (await post(site, "lease"))[1]["deliveries"] == []
            assert (await post(site, "acknowledge", **lease, seqs=[job["seq"]]))[1]["acknowledged"] == 1

    asyncio.run(story())


def test_invalid_requests_lease_nothing() -> None:
    async def story() -> None:
        async with phones() as site:
            await add_job(site)
            for verb, request in (
                ("lease", {"maxMessages": 257}),
                ("lease", {"leaseDuration": "0.5s"}),
                ("lease", {"leaseDuration": "3601s"}),
                ("lease", {"wait": "61s"}),
                ("lease", {"seqs": [1]}),
                ("lease", {"previousLeaseRevision": 1, "nacks": [{"seq": 1, "delay": "3601s"}]}),
                ("acknowledge", {"extendSeqs": [1]}),
                ("acknowledge", {"leaseRevision": 1, "throughSeq": 1}),
            ):
                assert (await post(site, verb, **request))[0] == 400, request
            most = 2**64 - 1
            _, leased = await post(site, "lease", previousLeaseRevision=str(most), seqs=[str(most)])
            assert leased["lostSeqs"] == [str(most)]
            assert [each["attempt"] for each in leased["deliveries"]] == [1]

    asyncio.run(story())
