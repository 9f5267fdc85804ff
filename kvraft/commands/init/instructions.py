"""The output of `kvraft init`: a summary, and the commands to run next."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from kvraft.commands.init.additions import PUSH_PRINCIPAL, effective_settings, settings_of
from kvraft.commands.init.deployment import (
    BACKUP_KEY,
    HOST,
    POLICY,
    STORAGE_KEYS,
    WHEELS,
    Deployment,
    Gateway,
    Node,
    Process,
    PushWorker,
    endpoints_of,
    is_one_machine,
)
from kvraft.commands.init.secrets import KEY_ID, Secrets

_NO_MEDIA_STORE = "Media uploads need a shared store: set media_store in each kvraft.toml."


class Instructions:
    """Shows paths in the directory as the user has spelled it."""

    def __init__(self, shown: Path) -> None:
        self._shown = shown

    def for_deployment(self, deployment: Deployment, secrets: Secrets) -> str:
        """Returns the text for a new deployment."""
        steps = self._steps([*deployment.nodes, deployment.gateway], "health --wait --timeout 60")
        return _text(self._summary(deployment, secrets), self._backups(deployment), steps)

    def for_cell(self, nodes: Sequence[Node]) -> str:
        """Returns the text for a new cell."""
        cell, peers = nodes[0].cell, " ".join(shlex.quote(str(each.address.peer)) for each in nodes)
        summary = [
            f"Created {self._path(nodes[0].directory.parent)} for cell {cell}.",
            f"  Nodes:     {endpoints_of(nodes)}",
            *_metrics(nodes),
            *_node_warnings(nodes),
            *_prerequisites(nodes[0]),
            "Until `kvctl cell add`, its nodes refuse clients.",
        ]
        commands = f"cell add {cell} {peers} --timeout 60", "shard plan -f plan.json", "shard apply plan.json"
        return _text(summary, self._steps(nodes, *commands))

    def for_node(self, node: Node) -> str:
        """Returns the text for a new member."""
        summary = [
            f"Added node {node.id} to cell {node.cell}, and created {self._path(node.directory)}.",
            f"  Node:      {node.address}",
            *_metrics([node]),
            *_node_warnings([node]),
            *_prerequisites(node),
            "It votes once it has caught up.",
        ]
        if not node.cell and node.uses_systemd:
            summary.append("Then add it to the endpoints of your own services.")
        elif not node.cell:
            summary.append("Then add it to the endpoints of your services and gateways.")
        check = f"member list --endpoints {shlex.quote(str(node.address))} --timeout 60"
        return _text(summary, self._steps([node], check))

    def for_gateway(self, gateway: Gateway) -> str:
        """Returns the text for a further gateway."""
        summary = [
            f"Created {self._path(gateway.directory)}.",
            f"  Gateway:   {gateway.url}",
            *_metrics([gateway]),
            *self._certificate(gateway),
            *_foreign_file(gateway, "policy_file", POLICY),
            "When it runs, add it to your load balancer or to the DNS name of the gateways.",
        ]
        if gateway.uses_systemd:
            file = self._shown / "gateway" / HOST
            summary.append(f"Before that, make sure that {file} names the first gateway's own machine.")
        return _text(summary, self._start([gateway]))

    def for_push_worker(self, worker: PushWorker) -> str:
        """Returns the text for a push worker."""
        shown = self._path(worker.directory)
        file, key = (shlex.quote(str(shown / each)) for each in ("push.toml", "vapid.pem"))
        summary = [
            f"Created {shown}, with a token of the principal {PUSH_PRINCIPAL}. It needs kvraft[push].",
            *_metrics([worker]),
            f"  Browsers:  subscribe with the output of `kvraft push key {key}`",
            f"  Phones:    put the keys for APNs and FCM in {shown}, and name them in push.toml",
            f"  Check:     kvraft push check --config {file}",
        ]
        return _text(summary, self._start([worker]))

    def for_restore(self, nodes: Sequence[Node], cell: int | None, *, is_backup: bool = False) -> str:
        """Returns the text after a restore of all `nodes`, or of one cell."""
        restored = [each for each in nodes if cell in (None, each.cell)]
        summary = ["Each data directory keeps its earlier contents in replaced-TIME. Delete those when done."]
        commands, cells = [], sorted({each.cell for each in nodes})
        if cell is not None:
            healthy = [each for each in nodes if each.cell == min(set(cells) - {cell})]
            commands.append(f"cell rejoin {cell} --endpoints {shlex.quote(endpoints_of(healthy))}")
        else:
            summary += [
                f"All tokens were revoked. Give your back end the new {self._shown / 'service/token'}.",
                "The earlier data needs the earlier tokens, which stay in token.replaced-TIME.",
            ]
            if any(self._shown.glob("push*/push.toml")):
                summary.append(f"Each push worker needs a new one from `kvctl token add {PUSH_PRINCIPAL}`.")
            commands += _joining(nodes, is_backup=is_backup)
            commands += ["media adopt"] if "media_store" in effective_settings(nodes[0].directory) else []
        start = ["The nodes have started. Now run:"] if nodes[0].uses_systemd else self._start(restored)
        return _text(summary, [*start, *self._kvctl(*(f"{each} --timeout 60" for each in commands))])

    def for_new_site(self, nodes: Sequence[Node], gateways: Sequence[Gateway]) -> str:
        """Returns the text for a new deployment that was restored from the archive of another."""
        summary = [
            f"{self._shown} is a new deployment with its own certificates, tokens and backups.",
            "It cannot reach the original. It holds your users' data, so delete it after a rehearsal.",
            f"  Nodes:     {endpoints_of(nodes)}",
            f"  Back end:  certificate and token in {self._shown / 'service'}",
            "If it replaces a lost site, also start its gateway and, with that site's media store, run",
            "`kvctl media adopt`.",
        ]
        if gateways:
            _heading, command, *_ = self._start(gateways)
            summary.append(command)
        start = ["The nodes have started. Now run:"] if nodes[0].uses_systemd else self._start(nodes)
        commands = (f"{each} --timeout 60" for each in (*_joining(nodes, is_backup=False), "check"))
        return _text(summary, [*start, *self._kvctl(*commands)])

    def _summary(self, deployment: Deployment, secrets: Secrets) -> Iterator[str]:
        shown, name, count = self._shown, deployment.cluster_name, len(deployment.nodes)
        yield f"Created {shown} for the cluster {name!r}. Keep it private: it has the CA keys."
        yield f"  Nodes:     {endpoints_of(deployment.nodes)}"
        yield f"  Gateway:   {deployment.gateway.url}"
        yield from _metrics([*deployment.nodes, deployment.gateway])
        yield f"  Back end:  certificate and token in {shown / 'service'}"
        yield f"  Tokens:    expire on {secrets.expire_time:%Y-%m-%d}"
        yield "  Renewal:   `kvctl token renew` before then, and `kvraft certs renew` within a year"
        if secrets.signing_key is not None:
            (issuer,) = secrets.initial_auth["issuers"]
            claims = f"iss {issuer['name']!r}, aud {issuer['audience']!r}, kid {KEY_ID!r}"
            yield f"  End users: sign JWTs with {shown / 'service' / 'issuer-key.pem'} (ES256, {claims})"
        elif not secrets.initial_auth["issuers"]:
            yield "  End users: cannot connect until you register a JWT issuer with `kvctl issuer set`"
        yield from self._certificate(deployment.gateway)
        if count > 1 and not deployment.media_store:
            yield _NO_MEDIA_STORE
        yield from _node_warnings(deployment.nodes)

    def _certificate(self, gateway: Gateway) -> Iterator[str]:
        if gateway.uses_https:
            shown = self._path(gateway.directory)
            yield f"Browsers need a publicly trusted certificate: replace {shown}/server*.pem."

    def _backups(self, deployment: Deployment) -> Iterator[str]:
        directory, key = deployment.backup_directory, self._shown / BACKUP_KEY
        yield f"The nodes write encrypted backups and a log archive to {directory}. To survive their loss:"
        yield f"  Key:    copy {key} to a password manager, away from the nodes and backups."
        yield "          No backup can be restored without it."
        if is_one_machine([each.address for each in deployment.nodes]) and not deployment.uses_systemd:
            yield f"  Files:  copy {directory} to another machine regularly, for example with rclone."
        else:
            yield f"  Files:  mount separate storage at {directory} on all nodes. Otherwise"
            yield "          copy that directory from every node to another site regularly."
            if not deployment.uses_systemd:
                yield "  Marker: backups start after you then run this on each node:"
                yield f"          truncate -s 0 {shlex.quote(str(deployment.backup_marker))}"

    def _steps(self, processes: Sequence[Process], *commands: str) -> Iterator[str]:
        """Yields how to start `processes`, and then to run kvctl's `commands`."""
        yield from self._start(processes)
        if processes[0].uses_systemd:
            yield "Then run:"
        yield from self._kvctl(*commands)

    def _start(self, processes: Sequence[Process]) -> Iterator[str]:
        def path(process: Process, name: str) -> str:
            return shlex.quote(str(self._path(process.directory) / name))

        if processes[0].uses_systemd:
            yield "To install it on the machines over SSH, run:"
            yield f"  {self._apply()}"
            return
        hosts = [each.address for each in processes if isinstance(each, Node)] or [processes[0].address]
        yield f"Start each process{'' if is_one_machine(hosts) else ' on its host, from the same path'}:"
        for each in processes:
            if isinstance(each, Node):
                yield f"  kvraft serve --config {path(each, 'kvraft.toml')} &"
            elif isinstance(each, PushWorker):
                yield f"  kvraft push --config {path(each, 'push.toml')} &"
            else:
                yield f"  kvraft gateway --config {path(each, 'gateway.toml')} &"

    def _apply(self) -> str:
        flags = "" if (self._shown / WHEELS).exists() else " --wheels dist"
        return f"kvraft apply {shlex.quote(str(self._shown))}{flags}"

    def _kvctl(self, *commands: str) -> list[str]:
        return [
            f"  . {shlex.quote(str(self._shown / 'admin/env'))}",
            *(f"  kvctl {each}" for each in commands),
        ]

    def _path(self, directory: Path) -> Path:
        return self._shown / directory.relative_to(self._shown.resolve())


def _joining(nodes: Sequence[Node], *, is_backup: bool) -> list[str]:
    """Returns the commands after which all restored cells serve."""
    cells = sorted({each.cell for each in nodes})
    if len(cells) == 1:
        return ["health"]
    if not is_backup:
        return [f"cell rejoin {','.join(map(str, cells))}"]
    peers = {
        n: " ".join(shlex.quote(str(each.address.peer)) for each in nodes if each.cell == n) for n in cells
    }
    return [f"cell add {each} {peers[each]}" for each in cells[1:]]


def _text(*sections: Iterable[str]) -> str:
    return "\n\n".join(map("\n".join, sections))


def _metrics(processes: Sequence[Process]) -> Iterator[str]:
    if processes[0].metrics_port:
        targets = (
            f"{each.metrics}{' on the gateway' if isinstance(each, Gateway) else ''}" for each in processes
        )
        yield f"  Metrics:   {', '.join(targets)}"


def _node_warnings(nodes: Sequence[Node]) -> Iterator[str]:
    if (count := len(nodes)) % 2 == 0:
        yield f"{count} nodes tolerate no more failures than {count - 1}; an odd number is recommended."


def _prerequisites(node: Node) -> Iterator[str]:
    """Yields what the settings of an added node require of its machine."""
    settings = settings_of(node)
    for key in STORAGE_KEYS:
        if (location := str(settings.get(key, ""))).startswith("s3://"):
            yield f"Provide the credentials for {location} ({key}) as on the other nodes."
        elif location and not node.address.is_loopback:
            yield f"Mount {location} ({key}) as on the other nodes."
    yield from _foreign_file(node, "backup_key_file", BACKUP_KEY)
    if not settings.keys() & {"backup_directory", "backup_archive_store"}:
        yield "No backups are scheduled. For the settings, see docs/operating/backups.md#log-archive."
    if "media_store" not in settings:
        yield _NO_MEDIA_STORE


def _foreign_file(process: Node | Gateway, key: str, own_name: str) -> Iterator[str]:
    if (path := settings_of(process).get(key)) and not (process.directory / own_name).exists():
        yield f"Copy {path} ({key}) from an existing machine first."
