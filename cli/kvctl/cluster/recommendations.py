"""The recommended settings that a running deployment lacks, for `kvctl upgrade status`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, astuple, dataclass, field
from typing import TYPE_CHECKING, Any

from kvctl.cluster.connection import connect
from kvctl.cluster.endpoints import answering, unreachable
from kvctl.settings import Settings
from kvraft.api import advice, recommended
from kvraft.api.recommended import Component, Setting

if TYPE_CHECKING:
    from kvraft.client import Cell, KvraftError, Status, SyncClient

_OWN_CHECKS: dict[Component, str] = {"gateway": "kvraft gateway --check", "push": "kvraft push check"}
_NOUNS = {"push": "push worker"}


@dataclass(frozen=True, slots=True)
class Subject:
    """A node, an issuer, the cluster, or all of one component."""

    component: Component
    cell: int | None = None
    """None if the cluster is not sharded."""
    member_id: int | None = None
    issuer: str | None = None


@dataclass(slots=True)
class Report:
    """Each recommended setting is set, lacking or unknown."""

    lacking: list[tuple[Subject, Setting, str]] = field(default_factory=list)
    """With the state: missing or disabled."""
    unknown: list[tuple[Subject, str]] = field(default_factory=list)
    """With the cause."""

    def add(self, subject: Subject, states: Mapping[str, str]) -> None:
        """Records the settings that are not set. A newer node may report some that this version lacks."""
        known = {each.key: each for each in recommended.settings(subject.component)}
        for key in (*known, *sorted(states.keys() - known.keys())):
            if (state := states.get(key, "set")) == "set":
                continue
            if key in known:
                self.lacking.append((subject, known[key], state))
            else:
                self.unknown.append((subject, f"{key} is {state}; a newer kvctl describes it"))

    def as_json(self) -> dict[str, list[dict[str, Any]]]:
        """Returns an object for each subject and finding."""
        return {
            "lacking": [asdict(who) | asdict(what) | {"state": state} for who, what, state in self.lacking],
            "unknown": [asdict(who) | {"message": cause} for who, cause in self.unknown],
        }

    def lines(self) -> Iterator[str]:
        """Yields each finding once, with all of its subjects."""
        findings = [(who, advice.describe(what, state)) for who, what, state in self.lacking]
        findings += [(who, f"unknown: {cause}") for who, cause in self.unknown]
        subjects: dict[tuple[str, str], list[Subject]] = {}
        for who, text in findings:
            subjects.setdefault((who.component, text), []).append(who)
        yield "recommended settings:" if self.lacking else "recommended settings: none is known to be missing"
        for (_, text), alike in subjects.items():
            yield f"  {_name(alike)}: {text}"
        if any(
            each.component == "node" and each.value and state == "missing" for _, each, state in self.lacking
        ):
            yield f"  On a node, {advice.HINT}"


def _name(subjects: Sequence[Subject]) -> str:
    """Returns a phrase such as "nodes 1, 2 of cell 0; node 4 of cell 1"."""
    noun, phrases = _NOUNS.get(subjects[0].component, subjects[0].component), []
    for cell in dict.fromkeys(each.cell for each in subjects):
        names = [
            str(name) for each in subjects if each.cell == cell if (name := each.member_id or each.issuer)
        ]
        is_plural = len(names) != 1 and noun != "cluster"
        phrase = f"{noun}{'s' * is_plural} {', '.join(names)}".strip()
        phrases.append(phrase if cell is None else f"{phrase} of cell {cell}")
    return "; ".join(phrases)


def check(settings: Settings, client: SyncClient, status: Status) -> Report:
    """Checks as much as the caller's permissions and the nodes' availability allow."""
    report = Report()
    _check_nodes(report, settings, client)
    _check_stored(report, client, status)
    for component, command in _OWN_CHECKS.items():
        report.unknown.append((Subject(component), f"check each with `{command}`"))
    return report


def _check_nodes(report: Report, settings: Settings, client: SyncClient) -> None:
    """Prefers the endpoints, because the advertised addresses may be unreachable from here."""
    from kvraft.client import KvraftError

    cells: Sequence[Cell | None] = [None]
    try:
        if (shard_map := client.cells.shard_map(linearizable=False)).is_sharded:
            cells = shard_map.live_cells
    except KvraftError as error:
        report.unknown.append((Subject("node"), f"cannot list the cells: {_cause(error)}"))
    answers = client.cluster.status_of_all()
    for cell in cells:
        cell_id = None if cell is None else cell.cell_id
        if not (nodes := _query(settings, cell, answers)):
            report.unknown.append((Subject("node", cell_id), "cannot list the members"))
        for member_id, answer in nodes.items():
            _add_node(report, Subject("node", cell_id, member_id), answer)


def _query(
    settings: Settings, cell: Cell | None, answers: dict[str, Status | KvraftError]
) -> dict[int, Status | KvraftError | None]:
    """Returns the response of each member of a cell, by ID, and adds to `answers`. The nodes may know members
    that the shard map lacks. One that has not joined yet is not called."""
    listed = () if cell is None else cell.members
    addresses, peers = (
        {each.node_id: each.client_address for each in listed},
        {each.peer_address for each in listed},
    )
    asked = {"", *answers}
    while True:
        statuses = {
            status.header.member_id: status
            for status in answering(answers).values()
            if cell is None or any(each.peer_address in peers for each in status.members)
        }
        if statuses:
            members = max(statuses.values(), key=lambda each: each.applied_index).members
            addresses = {
                each.id: "" if each.learner and not each.incarnation else each.client_address
                for each in members
            }
        if not (others := {address for each, address in addresses.items() if each not in statuses} - asked):
            return {each: statuses.get(each) or answers.get(address) for each, address in addresses.items()}
        with connect(settings, endpoints=",".join(sorted(others))) as nodes:
            answers |= nodes.cluster.status_of_all()
        asked |= others


def _add_node(report: Report, node: Subject, answer: Status | KvraftError | None) -> None:
    from kvraft.client import KvraftError

    if isinstance(answer, KvraftError):
        report.unknown.append((node, unreachable(answer)))
    elif answer is None or answer.header.member_id != node.member_id:
        report.unknown.append((node, "not reached"))
    else:
        states = answer.recommended_settings
        report.add(node, states)
        if silent := [each.key for each in recommended.settings("node") if each.key not in states]:
            what = ", ".join(silent) if states else "its settings"
            report.unknown.append((node, f"version {answer.version} does not report {what}"))


def _check_stored(report: Report, client: SyncClient, status: Status) -> None:
    """Checks the settings in the cluster's state. Without a leader, it waits for only one timeout."""
    from kvraft.client import DeadlineExceeded, KvraftError, Unavailable

    cluster, outage = Subject("cluster"), None
    if status.auth_enabled is None:
        report.unknown.append((cluster, f"version {status.version} does not report whether auth is enabled"))
    else:
        report.add(cluster, _states({"auth": status.auth_enabled}))
    steps: list[tuple[Subject, str, Callable[[Report, SyncClient], None]]] = [
        (cluster, "the lifetime policy", _check_policy),
        (cluster, "the quotas", _check_quotas),
        (Subject("issuer"), "the issuers", _check_issuers),
    ]
    for subject, what, step in steps:
        failure: KvraftError | None = outage
        if failure is None:
            try:
                step(report, client)
                continue
            except KvraftError as error:
                failure = error
                outage = error if isinstance(error, Unavailable | DeadlineExceeded) else None
        report.unknown.append((subject, f"cannot read {what}: {_cause(failure)}"))


def _check_policy(report: Report, client: SyncClient) -> None:
    is_standard = client.admin.lifetime_policy().policy.value == "standard"
    report.add(Subject("cluster"), _states({"lifetime_policy": is_standard}))


def _check_quotas(report: Report, client: SyncClient) -> None:
    found = client.admin.quotas()
    values = {
        "quotas": all(astuple(found.quotas)),
        "evict_reactions": found.evict_reactions,
        "absent_after": found.absent_after_s,
    }
    report.add(Subject("cluster"), _states(values))


def _check_issuers(report: Report, client: SyncClient) -> None:
    for issuer in client.auth.get().issuers:
        states = _states({each.key: getattr(issuer, each.key) for each in recommended.settings("issuer")})
        if issuer.login_time_claim == "iat":
            states["login_time_claim"] = "disabled"
        report.add(Subject("issuer", issuer=issuer.name), states)


def _states(values: Mapping[str, object]) -> dict[str, str]:
    """The cluster does not record whether a setting was turned off, or never on."""
    return {key: "set" if value else "missing" for key, value in values.items()}


def _cause(error: KvraftError) -> str:
    from kvraft.client import PermissionDenied

    if isinstance(error, PermissionDenied):
        return "the caller lacks the permission; use the admin role or the admin socket"
    return "finalize the upgrade first" if error.reason == "FEATURE_LEVEL" else error.reason
