"""Groups: who may do what, that there is always an owner, and that both rows of a membership agree."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvraft.api.limits import CURSOR_AGE_MS_MAX, LIST_WORK_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine.results import Failed, ListResult, UserDataResult
from kvraft.machine.users.core import group_rows, keys
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.groups import departures, memberships
from kvraft.v1 import admin_pb2, group_pb2, session_pb2
from tests.unit.machine.users.message_store import MessageStore
from tests.unit.machine.users.user_store import START_MS, TERM, UserStore

MEMBER, ADMIN, OWNER = (
    group_pb2.GROUP_ROLE_MEMBER,
    group_pb2.GROUP_ROLE_ADMIN,
    group_pb2.GROUP_ROLE_OWNER,
)
USERS = ("ada", "bob", "cyd", "dan")


class GroupStore(UserStore):
    """Of some users with a device each."""

    def __init__(self, *users: str) -> None:
        super().__init__()
        for user_id in users or USERS:
            self.register(user_id)

    def register(self, user_id: str) -> None:
        self.do("register_device", session_pb2.RegisterDeviceRequest(user_id=user_id, device_id="phone"))

    def create(self, owner_id: str = "ada", *member_ids: str, group_id: str = "g") -> Any:
        return self.do("create_group", creation(owner_id, *member_ids, group_id=group_id))

    def add(self, *user_ids: str, actor_id: str = "", group_id: str = "g") -> Any:
        return self.do("add_group_members", addition(*user_ids, actor_id=actor_id, group_id=group_id))

    def remove(self, *user_ids: str, actor_id: str = "", group_id: str = "g") -> Any:
        return self.do("remove_group_members", removal(*user_ids, actor_id=actor_id, group_id=group_id))

    def forget_former_members(self) -> None:
        for ms in (departures.KEPT_MS, CURSOR_AGE_MS_MAX):  # their journals end after the second
            self.now_ms += ms
            self.apply(command_pb2.Command(expire={"term": TERM, "user_data": True}))

    def set_role(self, user_id: str, role: Any, actor_id: str = "", group_id: str = "g") -> Any:
        return self.do("set_group_member_role", role_change(user_id, role, actor_id, group_id))

    def erase(self, user_id: str) -> None:
        self.do("erase_user", admin_pb2.EraseUserRequest(user_id=user_id))

    def roles(self, group_id: str = "g") -> dict[str, int]:
        return {each.user_id: each.role for each in group_rows.members(self.state, group_id)}

    def group(self, group_id: str = "g") -> group_pb2.Group:
        group = group_rows.find(self.state, group_id)
        assert group is not None
        return group


def creation(owner_id: str, *member_ids: str, group_id: str = "g") -> group_pb2.CreateGroupRequest:
    return group_pb2.CreateGroupRequest(
        group={"group_id": group_id, "title": "The group", "data": b"x"},
        owner_id=owner_id,
        member_ids=member_ids,
    )


def addition(*user_ids: str, actor_id: str = "", group_id: str = "g") -> group_pb2.AddGroupMembersRequest:
    return group_pb2.AddGroupMembersRequest(group_id=group_id, user_ids=user_ids, actor_id=actor_id)


def removal(*user_ids: str, actor_id: str = "", group_id: str = "g") -> group_pb2.RemoveGroupMembersRequest:
    return group_pb2.RemoveGroupMembersRequest(group_id=group_id, user_ids=user_ids, actor_id=actor_id)


def role_change(
    user_id: str, role: Any, actor_id: str = "", group_id: str = "g"
) -> group_pb2.SetGroupMemberRoleRequest:
    return group_pb2.SetGroupMemberRoleRequest(
        group_id=group_id, user_id=user_id, role=role, actor_id=actor_id
    )


@pytest.fixture
def store() -> GroupStore:
    return GroupStore()


# --- groups ---------------------------------------------------------------------------------------


def test_a_group_is_created_with_its_owner_and_its_members(store: GroupStore) -> None:
    group = store.create("bob", "cyd", "ada").group

    assert (group.group_id, group.title, group.data, group.member_count) == ("g", "The group", b"x", 3)
    assert (group.etag, group.mod_revision, group.create_time.ToMilliseconds()) == ("5", 5, START_MS)
    assert group_rows.find(store.state, "g") == group
    assert store.roles() == {"ada": MEMBER, "bob": OWNER, "cyd": MEMBER}
    assert group_rows.member_ids(store.state, "g") == ["ada", "bob", "cyd"]
    member = group_rows.member(store.state, "g", "cyd")
    assert member == group_pb2.GroupMember(user_id="cyd", role=MEMBER, join_revision=5)
    assert group_rows.member(store.state, "g", "dan") is None
    assert list(group_rows.of_user(store.state, "cyd")) == ["g"]


def test_an_id_in_use_and_users_who_do_not_exist_are_refused(store: GroupStore) -> None:
    store.create()

    assert store.refused("create_group", creation("bob")) == Reason.GROUP_EXISTS
    assert store.refused("create_group", creation("eve", group_id="h")) == Reason.USER_NOT_FOUND
    unknown = creation("ada", "eve", group_id="h")
    assert store.refused("create_group", unknown) == Reason.USER_NOT_FOUND


def test_admins_can_rename_a_group(store: GroupStore) -> None:
    store.create("ada", "bob", "cyd")
    store.set_role("bob", ADMIN)

    def change(actor_id: str, *paths: str, etag: str = "") -> group_pb2.UpdateGroupRequest:
        request = group_pb2.UpdateGroupRequest(
            group={"group_id": "g", "title": "new", "data": b"new"}, actor_id=actor_id, etag=etag
        )
        request.update_mask.paths.extend(paths)
        return request

    assert store.refused("update_group", change("cyd")) == Reason.NOT_ADMIN
    assert store.refused("update_group", change("dan")) == Reason.NOT_MEMBER
    assert store.refused("update_group", change("bob", etag="5")) == Reason.ETAG_MISMATCH
    group = store.do("update_group", change("bob", "title", etag="6")).group
    assert (group.title, group.data, group.etag, group.member_count) == ("new", b"x", "7", 3)
    group = store.do("update_group", change("")).group
    assert (group.title, group.data, group.mod_revision) == ("new", b"new", 8)
    assert store.group() == group


def test_a_group_is_deleted_by_its_owners_with_every_membership(store: GroupStore) -> None:
    before = store.rows()
    store.create("ada", "bob")
    store.set_role("bob", ADMIN)

    def deletion(actor_id: str, etag: str = "") -> group_pb2.DeleteGroupRequest:
        return group_pb2.DeleteGroupRequest(group_id="g", actor_id=actor_id, etag=etag)

    assert store.refused("delete_group", deletion("bob")) == Reason.NOT_ADMIN
    assert store.refused("delete_group", deletion("dan")) == Reason.NOT_MEMBER
    assert store.refused("delete_group", deletion("ada", "5")) == Reason.ETAG_MISMATCH
    assert store.do("delete_group", deletion("ada", "6")).deleted
    store.forget_former_members()
    assert store.data_rows() == before
    revision = store.machine.revision
    assert not store.do("delete_group", deletion("ada")).deleted
    assert store.machine.revision == revision


def test_commands_on_a_missing_group_return_not_found(store: GroupStore) -> None:
    for kind, request in (
        ("update_group", group_pb2.UpdateGroupRequest(group={"group_id": "g"})),
        ("add_group_members", addition("ada", actor_id="ada")),
        ("remove_group_members", removal("ada", actor_id="ada")),
        ("set_group_member_role", role_change("ada", ADMIN)),
    ):
        assert store.refused(kind, request) == Reason.GROUP_NOT_FOUND
    assert group_rows.find(store.state, "g") is None
    assert group_rows.member_ids(store.state, "g") == []


# --- members --------------------------------------------------------------------------------------


def test_members_are_added_once(store: GroupStore) -> None:
    store.create("ada", "bob")

    response = store.add("cyd", "ada", "dan", actor_id="ada")

    assert (response.added, response.group.member_count, response.group.etag) == (2, 4, "6")
    assert store.roles() == {"ada": OWNER, "bob": MEMBER, "cyd": MEMBER, "dan": MEMBER}
    again = store.add("cyd", "dan")
    assert (again.added, again.group, store.machine.revision) == (0, response.group, 6)


def test_only_admins_add_members(store: GroupStore) -> None:
    store.create("ada", "bob")

    assert store.refused("add_group_members", addition("cyd", actor_id="bob")) == Reason.NOT_ADMIN
    assert store.refused("add_group_members", addition("dan", actor_id="dan")) == Reason.NOT_MEMBER
    store.set_role("bob", ADMIN)
    assert store.add("cyd", actor_id="bob").added == 1


def test_adding_members_is_all_or_nothing(store: GroupStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(group_rows, "MEMBERS_MAX", 3)
    store.create("ada", "bob")

    assert store.refused("add_group_members", addition("cyd", "eve")) == Reason.GROUP_FULL
    assert store.refused("add_group_members", addition("eve")) == Reason.USER_NOT_FOUND
    assert store.refused("add_group_members", addition("cyd", "dan")) == Reason.GROUP_FULL
    assert store.add("ada", "bob", "cyd").added == 1


def test_number_of_groups_per_user_is_limited(store: GroupStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memberships, "GROUPS_MAX", 2)
    store.create("ada", "bob", group_id="g")
    store.create("ada", group_id="h")

    assert store.refused("create_group", creation("ada", group_id="i")) == Reason.TOO_MANY_GROUPS
    store.create("cyd", "bob", group_id="i")
    bob = addition("bob", group_id="h")
    assert store.refused("add_group_members", bob) == Reason.TOO_MANY_GROUPS
    assert list(group_rows.of_user(store.state, "bob")) == ["g", "i"]
    assert list(group_rows.of_user(store.state, "bob", "g")) == ["i"]
    store.remove("bob")
    assert store.add("bob", group_id="h").added == 1


def test_member_removal_depends_on_the_actors_role(store: GroupStore) -> None:
    store.create("ada", "bob", "cyd", "dan")
    store.set_role("bob", ADMIN)
    store.set_role("cyd", ADMIN)

    def refused(*user_ids: str, actor_id: str) -> Reason:
        return store.refused("remove_group_members", removal(*user_ids, actor_id=actor_id))

    assert refused("bob", actor_id="dan") == Reason.NOT_ADMIN
    assert refused("dan", "cyd", actor_id="bob") == Reason.NOT_ADMIN
    assert refused("ada", actor_id="bob") == Reason.NOT_ADMIN
    assert refused("dan", actor_id="eve") == Reason.NOT_MEMBER
    assert store.remove("bob", "dan", actor_id="bob").removed == 2
    assert store.remove("cyd", "dan", actor_id="ada").removed == 1
    assert store.roles() == {"ada": OWNER}
    assert store.group().member_count == 1


def test_leaving_a_group_is_idempotent(store: GroupStore) -> None:
    store.create("ada", "bob")
    assert store.remove("bob", actor_id="bob").removed == 1
    revision = store.machine.revision

    assert store.remove("bob", actor_id="bob").removed == 0
    assert store.remove("bob").removed == 0
    assert store.machine.revision == revision
    # But who is no member learns nothing of others.
    for other in ("ada", "cyd"):
        request = removal(other, actor_id="bob")
        assert store.refused("remove_group_members", request) == Reason.NOT_MEMBER


def test_a_group_keeps_an_owner_as_long_as_it_has_members(store: GroupStore) -> None:
    before = store.data_rows()
    store.create("ada", "bob")

    leave = removal("ada", actor_id="ada")
    assert store.refused("remove_group_members", leave) == Reason.LAST_OWNER
    step_down = role_change("ada", ADMIN, "ada")
    assert store.refused("set_group_member_role", step_down) == Reason.LAST_OWNER
    store.set_role("bob", OWNER, "ada")
    assert store.remove("ada", actor_id="ada").removed == 1
    assert store.remove("bob", actor_id="bob").removed == 1
    store.forget_former_members()
    assert store.data_rows() == before


def test_roles_are_set_by_owners(store: GroupStore) -> None:
    store.create("ada", "bob", "cyd")
    store.set_role("bob", ADMIN, "ada")

    by_admin = role_change("cyd", ADMIN, "bob")
    assert store.refused("set_group_member_role", by_admin) == Reason.NOT_ADMIN
    nobody = role_change("dan", ADMIN, "ada")
    assert store.refused("set_group_member_role", nobody) == Reason.MEMBER_NOT_FOUND
    joined = group_rows.member(store.state, "g", "bob")
    assert joined is not None
    assert joined.join_revision == 5
    revision = store.machine.revision
    store.set_role("bob", ADMIN)
    assert store.machine.revision == revision
    store.set_role("bob", group_pb2.GROUP_ROLE_UNSPECIFIED)
    assert store.roles() == {"ada": OWNER, "bob": MEMBER, "cyd": MEMBER}


# --- leaving everywhere ---------------------------------------------------------------------------


def test_groups_of_a_removed_user_keep_an_owner(store: GroupStore) -> None:
    store.create("ada", "bob", group_id="members")
    store.add("cyd", group_id="members")
    store.create("ada", "dan", group_id="admins")
    for user_id in ("cyd", "bob"):
        store.add(user_id, group_id="admins")
        store.set_role(user_id, ADMIN, group_id="admins")
    store.create("ada", "bob", "cyd", group_id="owners")
    store.set_role("cyd", OWNER, group_id="owners")
    store.create("ada", group_id="alone")
    store.create("bob", "ada", group_id="guest")

    store.erase("ada")

    assert store.roles("members") == {"bob": OWNER, "cyd": MEMBER}
    assert store.roles("admins") == {"bob": ADMIN, "cyd": OWNER, "dan": MEMBER}
    assert store.roles("owners") == {"bob": MEMBER, "cyd": OWNER}
    assert group_rows.find(store.state, "alone") is None
    assert store.roles("guest") == {"bob": OWNER}
    for group_id, count in (("members", 2), ("admins", 3), ("owners", 2), ("guest", 1)):
        group = store.group(group_id)
        assert (group.member_count, group.mod_revision) == (count, store.machine.revision)
    assert list(group_rows.of_user(store.state, "ada")) == []


def test_owner_succession_breaks_ties_by_user_id(store: GroupStore) -> None:
    store.create("bob", "dan", "cyd")

    store.erase("bob")

    assert store.roles() == {"cyd": OWNER, "dan": MEMBER}


# --- a model --------------------------------------------------------------------------------------

ACTORS = st.sampled_from(["", *USERS])
USER = st.sampled_from(USERS)
SOME = st.lists(USER, min_size=1, max_size=4, unique=True)
STEPS = st.one_of(
    st.tuples(st.just("create"), st.just(""), USER),
    st.tuples(st.just("add"), ACTORS, SOME),
    st.tuples(st.just("remove"), ACTORS, SOME),
    st.tuples(st.just("role"), ACTORS, st.tuples(USER, st.sampled_from([MEMBER, ADMIN, OWNER]))),
    st.tuples(st.just("delete"), ACTORS, st.none()),
    st.tuples(st.just("erase"), st.just(""), USER),
)


class Model:
    """One group as a dict of roles, in the order of joining."""

    def __init__(self) -> None:
        self.roles: dict[str, int] | None = None

    def do(self, kind: str, actor: str, argument: Any) -> Reason | None:
        if kind == "create":
            if self.roles is not None:
                return Reason.GROUP_EXISTS
            self.roles = {argument: OWNER}
            return None
        if self.roles is None:
            return None if kind in {"delete", "erase"} else Reason.GROUP_NOT_FOUND
        roles = dict(self.roles)
        needed = OWNER
        match kind:
            case "add":
                needed = ADMIN
                for user_id in sorted(argument):
                    roles.setdefault(user_id, MEMBER)
            case "remove" if argument == [actor]:
                needed = 0
                roles.pop(actor, None)
            case "remove":
                over = [roles.pop(user_id, MEMBER) for user_id in argument if user_id != actor]
                roles.pop(actor if actor in argument else "", None)
                needed = OWNER if any(role != MEMBER for role in over) else ADMIN
            case "delete":
                roles = {}
            case "role":
                user_id, role = argument
                roles[user_id] = role
            case "erase":
                needed = 0
                roles.pop(argument, None)
                if roles and OWNER not in roles.values():
                    best = max(roles.values())
                    roles[next(user_id for user_id, role in roles.items() if role == best)] = OWNER
        if actor and needed:
            if actor not in self.roles:
                return Reason.NOT_MEMBER
            if self.roles[actor] < needed:
                return Reason.NOT_ADMIN
        if kind == "role" and argument[0] not in self.roles:
            return Reason.MEMBER_NOT_FOUND
        if roles and OWNER not in roles.values():
            return Reason.LAST_OWNER
        self.roles = roles or None
        return None


@pytest.mark.acceptance
@settings(max_examples=300)
@given(st.lists(STEPS, max_size=25))
def test_groups_match_the_reference_model(steps: list[tuple[str, str, Any]]) -> None:
    store, model = GroupStore(), Model()
    for kind, actor, argument in steps:
        expected = model.do(kind, actor, argument)
        match kind:
            case "create":
                result = store.create(argument)
            case "add":
                result = store.add(*argument, actor_id=actor)
            case "remove":
                result = store.remove(*argument, actor_id=actor)
            case "role":
                result = store.set_role(*argument, actor_id=actor)
            case "delete":
                request = group_pb2.DeleteGroupRequest(group_id="g", actor_id=actor)
                result = store.do("delete_group", request)
            case "erase":
                result = store.erase(argument)
                store.register(argument)
        assert (result if isinstance(result, Reason) else None) == expected
        assert store.roles() == (model.roles or {})
        check_rows(store, model)


def check_rows(store: GroupStore, model: Model) -> None:
    """Both rows of each membership are there, and the counts are right."""
    group = group_rows.find(store.state, "g")
    assert (None if group is None else group.member_count) == (len(model.roles) if model.roles else None)
    for user_id in USERS:
        found = find_user(store.state, user_id)
        assert found is not None
        is_in = user_id in (model.roles or {})
        assert found[0].groups == is_in
        assert (store.state.get(keys.user_group_key(user_id, "g")) is not None) == is_in


def test_group_response_size_counts_toward_the_work_budget() -> None:
    """Each command answers the whole group, however little it changes."""
    store = GroupStore()
    store.create()
    group = group_pb2.Group(group_id="g", data=bytes(4_096))
    store.do("update_group", group_pb2.UpdateGroupRequest(group=group, update_mask={"paths": ["data"]}))
    group = group_pb2.Group(group_id="g", title="t")
    update = group_pb2.UpdateGroupRequest(group=group, update_mask={"paths": ["title"]})
    command = command_pb2.Command(user_data={"update_group": update})
    answer = store.apply(command_pb2.Command(list={"commands": [command] * 1_000}))
    assert isinstance(answer.result, ListResult)
    done = [each.result for each in answer.result.answers if isinstance(each.result, UserDataResult)]
    assert 100 < len(done) < 130
    assert answer.result.answers[-1].result == Failed(Reason.TOO_MUCH_WORK, LIST_WORK_MAX)


@pytest.mark.parametrize(
    ("level", "fields", "expected"),
    [
        (9, {"admins_only": True}, ("Team", b"d", True, 60)),
        (9, {"disappear_after": {"seconds": 5}}, ("Team", b"d", False, 5)),
        (9, {"title": "New", "admins_only": True}, ("New", b"d", True, 60)),
        (9, {}, ("Team", b"d", False, 60)),
        (8, {"admins_only": True}, ("Team", b"d", True, 60)),
        (8, {"title": "New", "admins_only": True}, ("New", b"", True, 60)),
        (8, {}, ("", b"", False, 60)),
    ],
)
def test_an_update_without_a_mask_applies_the_controls_that_are_set(level, fields, expected) -> None:
    store = MessageStore()
    store.level = level
    group = {"group_id": "g", "title": "Team", "data": b"d", "disappear_after": {"seconds": 60}}
    store.do("create_group", group_pb2.CreateGroupRequest(group=group, owner_id="ada"))
    after = store.do("update_group", group_pb2.UpdateGroupRequest(group={"group_id": "g"} | fields)).group
    assert (after.title, after.data, after.admins_only, after.disappear_after.seconds) == expected
