"""A restore after a stolen token: its plan, and the changes that it can leave out."""

from __future__ import annotations

import json
from random import Random

import pytest
from click.testing import CliRunner

from kvraft.backup.archive.names import format_time
from kvraft.backup.errors import BackupError
from kvraft.commands.main import main
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core.rows import find_user
from kvraft.restore.later_access import Access, changes, narrowed
from kvraft.rpc.auth.permissions import Rights
from kvraft.v1.auth_pb2 import AuthRole, Grant, Issuer, Principal
from kvraft.v1.operation_pb2 import ACCESS_ADMIN, ACCESS_READ, ACCESS_WRITE
from tests.unit.restore.sites import Site, World, erase, register
from tests.unit.restore.test_later_changes import keys_of

END_S = 1_800_000_000


def issuer(*kids: str, secret: str = "", **fields: object) -> dict[str, object]:
    keys = json.dumps({"keys": [{"kid": each, "kty": "OKP", "x": secret + each} for each in kids]})
    return {"name": "login", "audience": "chat", "jwks": keys} | fields


def do(site: Site, **commands: object) -> None:
    for name, request in commands.items():
        site.write(user_data={name: request})


def give(site: Site, name: str, *roles: str) -> None:
    do(site, update_principal={"principal": {"name": name, "roles": roles}})


@pytest.fixture
def before_ms(world: World) -> int:
    site = world.found()
    give(site, "app", "service")
    give(site, "former", "admin")
    give(site, "root", "admin")
    do(site, update_issuer={"issuer": issuer("own", "leaked")})
    for user_id in ("ann", "bob", "eve", "spammer"):
        register(site, user_id, key=b"own")
    register(site, "ann", "laptop")
    do(site, suspend_user={"user_id": "spammer", "end_time": {"seconds": END_S}})
    time_ms = site.archive()
    give(site, "app", "admin")
    do(site, update_issuer={"issuer": issuer("own", "thief")}, delete_principal={"principal": "former"})
    do(site, remove_device={"user_id": "ann", "device_id": "laptop"}, suspend_user={"user_id": "spammer"})
    register(site, "ann", key=b"thief")
    register(site, "bob", "thief")
    do(site, remove_device={"user_id": "bob", "device_id": "phone"})
    do(site, suspend_user={"user_id": "bob", "end_time": {"seconds": END_S}})
    erase(site, "eve")
    site.archive()
    site.stop()
    return time_ms


def plan(world: World, time_ms: int, *flags: str):
    node = "--node-id=1", "--cluster-name=chat", "--initial-member=1=127.0.0.1:7001,127.0.0.1:7002"
    paths = world.location, f"--encryption-key={world.root}/key", f"--data-dir={world.root}/new"
    return CliRunner().invoke(main, ["restore", *paths, *node, f"--until={format_time(time_ms)}", *flags])


@pytest.mark.parametrize("flags", [(), ("--dry-run",)])
def test_restore_plan_lists_access_changes_and_warns(
    world: World, before_ms: int, flags: tuple[str, ...]
) -> None:
    result = plan(world, before_ms, *flags)
    assert "widen access (5)" in result.stderr
    summary = result.stdout.partition("\n\n")[0]  # the part that `kvraft init` prints
    assert [line.strip() for line in summary.splitlines() if line.startswith("  ")] == [
        "principal 'app' gains the role 'admin' (widens access)",
        "issuer 'login' gains the key 'thief' (widens access)",
        "device 'thief' of user 'bob' is added (widens access)",
        "device 'phone' of user 'ann' gets another identity key (widens access)",
        "user 'spammer' is no longer suspended (widens access)",
        "principal 'former' is deleted",
        "principal 'app' loses the role 'service'",
        "issuer 'login' loses the key 'leaked'",
        "device 'laptop' of user 'ann' is removed, with its queue",
        "device 'phone' of user 'bob' is removed, with its queue",
        "device 'laptop' of user 'ann' is logged out",
        "user 'bob' is suspended until 2027-01-15T08:00:00.000Z",
        "device 'phone' of user 'bob' is logged out",
    ]


def test_skip_later_option_is_validated_and_silences_the_access_warning(world: World, before_ms: int) -> None:
    for flags in (["--skip-later=erasures"], ["--skip-later="], ["--skip-later=grants", "--rejoin"]):
        assert plan(world, before_ms, *flags).exit_code == 2
    result = plan(world, before_ms, "--skip-later=grants,devices")
    repeated, _, left_out = result.stdout.partition("left out")
    assert (result.stderr, "widens" in repeated, left_out.count("widens")) == ("", False, 5)


@pytest.mark.parametrize(
    ("kinds", "roles", "kids", "suspended"),
    [
        ("", {"app": ["admin"]}, ["own", "thief"], ["bob"]),
        ("devices", {"app": ["admin"]}, ["own", "thief"], ["bob"]),
        ("grants", {"app": ["service"]}, ["own"], ["bob", "spammer"]),
        ("all", {"app": ["service"], "former": ["admin"]}, ["own", "leaked"], ["spammer"]),
    ],
)
def test_skipped_access_changes_are_not_restored(
    world: World, before_ms: int, *, kinds, roles, kids, suspended
) -> None:
    """It follows a restore that has repeated everything, and precedes one that has no option."""
    for time_ms, skipped in ((before_ms, []), (before_ms, kinds.split()), (None, [])):
        world.tick(60_000)
        site = world.restore(time_ms, skip_later=skipped)[0]
        site.archive()
    access = Access.read(site.state, {})
    assert {name: each.roles for name, each in access.principals.items()} == roles | {"root": ["admin"]}
    assert [each["kid"] for each in json.loads(access.issuers["login"].jwks)["keys"]] == kids
    assert [n for n in ("bob", "spammer") if revocations.find(site.state, n).suspension_end_ms] == suspended
    assert [keys_of(site, "ann"), keys_of(site, "bob")] == (
        [{"phone": b"own", "laptop": None}, {"phone": b"own"}]
        if kinds in ("devices", "all")
        else [{"phone": b"thief"}, {"thief": None}]
    )
    assert find_user(site.state, "eve") is None
    assert revocations.cutoff(site.state, "ann", "laptop")[0] > before_ms


def test_an_issuer_whose_only_key_was_replaced_trusts_neither(world: World) -> None:
    site = world.found()
    do(site, update_issuer={"issuer": issuer("1")})
    time_ms = site.archive()
    do(site, update_issuer={"issuer": issuer("1", secret="other")})
    site.archive()
    site, restored = world.restore(time_ms, skip_later=["grants"])
    assert not Access.read(site.state, {}).issuers
    assert "cannot log in" in restored.warnings[0]


def test_every_setting_of_an_issuer_can_widen_access() -> None:
    strict = issuer("1", required_claims=["amr=mfa"], operations_per_second=5, login_time_claim="auth_time")
    wider = {
        **dict.fromkeys(("jwks_url", "audience_claim", "subject_claim", "user_id_prefix"), "x"),
        "jwks": issuer("1", "2")["jwks"],
        "additional_audiences": ["x"],
        "required_claims": [],
        "operations_per_second": 0,
        "login_time_claim": "iat",
        "shared_users": True,
    }
    assert {*wider, "name", "audience"} == set(Issuer.DESCRIPTOR.fields_by_name)
    for field, value in wider.items():
        old, new = (Access({}, {}, {"login": Issuer(**each)}) for each in (strict, strict | {field: value}))
        assert ([each.widens for each in changes(old, new)], narrowed(old, new)) == ([True], old), field


def test_skipping_grants_is_refused_if_no_administrator_would_remain() -> None:
    def access(**roles: str) -> Access:
        return Access({}, {name: Principal(name=name, roles=[role]) for name, role in roles.items()}, {})

    with pytest.raises(BackupError, match="Use --skip-later all"):
        narrowed(access(root="admin", app="service"), access(root="service", app="admin"))


def test_any_gain_is_reported_and_none_remains_without_grants() -> None:
    rng, levels = Random(1), (ACCESS_READ, ACCESS_WRITE, ACCESS_ADMIN)
    grants = [Grant(access=level, users=prefix) for level in levels for prefix in ("", "a", "ab", "b")]

    def some() -> Access:
        roles = {name: AuthRole(name=name, grants=rng.sample(grants, 2)) for name in rng.sample("xyz", 2)}
        return Access(roles, {"p": Principal(name="p", roles=rng.sample("xyz", 2))}, {})

    def allowed(access: Access) -> set[int]:
        rights = Rights("p", (), access.grants(access.principals["p"].roles))
        return {number for number, each in enumerate(grants) if rights.includes(each)}

    for _ in range(300):
        old, new = some(), some()
        assert any(each.widens for each in changes(old, new)) == bool(allowed(new) - allowed(old))
        assert allowed(narrowed(old, new)) <= allowed(old) & allowed(new)
        assert narrowed(old, old) == old
