"""A workload of uploaded address books. They are sent again after later writes, and devices keep copies."""

from __future__ import annotations

import asyncio

from kvraft.v1 import contact_pb2
from tests.sim.cells import at_rest
from tests.sim.differential.cluster import Client
from tests.sim.synchronization.simulation import USERS, _Run

CONTACT_IDS = [f"contact{number}" for number in range(12)]
Book = dict[str, str]
"""Names by contact ID."""


class Copy:
    """A device's copy of the contacts."""

    def __init__(self, client: Client, user: str) -> None:
        self._client, self._user = client, user
        self._revision = 0
        self.book: Book = {}

    async def synchronize(self) -> None:
        request = contact_pb2.ListContactsRequest(
            user_id=self._user, since_revision=self._revision, page_size=2
        )
        while (page := await self._client.read(request)) != "RESYNC_REQUIRED":
            for contact_id in page.deleted_ids:
                self.book.pop(contact_id, None)
            self.book |= {each.contact_id: each.display_name for each in page.contacts}
            if not page.next_page_token:
                self._revision = page.sync_revision
                return
            request.page_token = page.next_page_token
        self.book, self._revision = {}, 0
        await self.synchronize()


class AddressBooks(_Run):
    async def play(self, rounds: int) -> None:
        await self._faults.set_up()
        for user in USERS:
            await self._register(user)
        books: dict[str, Book] = {user: {} for user in USERS}
        copies = {user: Copy(self._client, user) for user in USERS}
        for _ in range(rounds):
            await self._disturb()
            self._world.fault_rate = self._faults.rate
            await asyncio.gather(self._find_users(), *(self._upload(user, books[user]) for user in USERS))
            await self._faults.drain()
            for user, copy in copies.items():
                await copy.synchronize()
                assert copy.book == books[user], f"{user} has as contacts {copy.book}, and not {books[user]}"
        for cell in self._world.cells:
            at_rest.check_state(cell)

    async def _find_users(self) -> None:
        request = contact_pb2.FindUsersRequest(user_ids=[*CONTACT_IDS, *USERS])
        found = await self._client.read(request, self._chance.choice(USERS))
        assert found.user_ids == USERS

    async def _upload(self, user: str, book: Book) -> None:
        """Uploads a random book, changes one contact, and retries the upload. Updates `book` to match."""
        chance = self._chance
        uploaded = {each: chance.choice("ab") for each in chance.sample(CONTACT_IDS, chance.randrange(12))}
        request = contact_pb2.UploadContactsRequest(
            user_id=user,
            updates=[
                {"contact": {"contact_id": each, "display_name": name}} for each, name in uploaded.items()
            ],
            remove_missing=chance.random() < 0.7,
            request_id={"idempotency_key": chance.randbytes(16)},
        )
        await self._client.read(request)
        if request.remove_missing:
            book.clear()
        book |= uploaded

        repeated = contact_pb2.BatchUpdateContactsRequest(user_id=user, updates=request.updates)
        if uploaded:
            assert not (await self._client.write(repeated)).etag, f"{user} has as changed an equal contact"

        contact_id = chance.choice(CONTACT_IDS)
        if chance.random() < 0.5:
            update = {"contact": {"contact_id": contact_id, "display_name": "later"}}
            await self._client.write(contact_pb2.UpdateContactRequest(user_id=user, update=update))
            book[contact_id] = "later"
        else:
            await self._client.write(contact_pb2.DeleteContactRequest(user_id=user, contact_id=contact_id))
            book.pop(contact_id, None)
        await self._client.read(request)
