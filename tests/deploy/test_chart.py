"""The Helm chart: what it makes is valid, keeps the rules that a cluster lives by, and starts nodes.

What it makes of each `*.values.yaml` lies beside it; `make chart` writes it anew.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import click
import kubernetes_validate
import pytest
import yaml

from kvraft.api.invitation import Invitation
from kvraft.config import reader
from kvraft.config.reader import environment_variable
from kvraft.config.settings import KEYS, ServerConfig
from kvraft.push import keys
from kvraft.restore.commands import restore
from tests.deploy.rendering import (
    KUBERNETES,
    OF_OPERATORS,
    OPEN,
    Objects,
    notes,
    rendered,
    rendered_with,
    template,
)
from tests.support.settings import push_config

HERE = Path(__file__).parent
VALUES = sorted(HERE.glob("*.values.yaml"))
IDLE_DEVICE_KIB = 14
KEPT = {"helm.sh/resource-policy": "keep", "argocd.argoproj.io/sync-options": "Prune=false,Delete=false"}
SCALED = "gateway.replicas=2,gateway.autoscaling.maxReplicas=8"


def made_of(values: Path) -> Path:
    return values.with_name(values.name.replace(".values", ""))


def objects(values: Path) -> list[dict[str, Any]]:
    return [each for each in yaml.safe_load_all(made_of(values).read_text()) if each]


@pytest.mark.needs("helm")
@pytest.mark.parametrize("values", VALUES, ids=lambda path: path.name)
def test_checked_in_manifests_match_the_chart(values: Path) -> None:
    rendered = template("--values", str(values))
    assert rendered.returncode == 0, rendered.stderr
    assert rendered.stdout == made_of(values).read_text(), "run make chart"


@pytest.mark.needs("helm")
@pytest.mark.parametrize(
    ("setting", "problem"),
    [
        (
            "replicas=4",
            "pod 4 joins an existing cluster: set invitations.4 to what `kvctl member add chat-4.chat",
        ),
        ("tls.enabled=true,tls.clients.issuer.name=a,tls.peers.issuer.name=a", "tls needs two issuers"),
        ("tls.enabled=false", "auth.enabled needs tls.enabled"),
        ("tls.clients.callersNeedCertificate=false", "auth.enabled needs tls.enabled"),
        (f"{OPEN},auth.issuer.name=login,auth.issuer.generateKey=true", "auth.issuer needs auth.enabled"),
        ("auth.issuer.name=login", "one of generateKey, jwks and jwksUrl"),
        ("auth.issuer.generateKey=true", "auth.issuer needs a name"),
        (f"{OPEN},gateway.replicas=1,gateway.ingress.host=chat.test", "can serve anonymous callers"),
        ("auth.enabled=false,gateway.replicas=2,gateway.service.type=LoadBalancer", "would publish"),
        (f"{OPEN},service.type=NodePort", "would publish"),
        (f"{OPEN},envFrom[0].secretRef.name=a", "set config.require_auth to true or false"),
        (f"{OPEN},gateway.replicas=1,gateway.envFrom[0].secretRef.name=a", "set gateway.config.require_auth"),
        ("gateway.replicas=1,gateway.config.listen=:80", "gateway.config.listen is set by the chart"),
        ("serviceAccount.annotations.role=a", "needs serviceAccount.create"),
        ("replicas=0", "To stop the nodes, set stopped=true"),
        ("replicas=1", "run `kvctl member remove` for each pod that leaves"),
        ("invitations.4=kvraft1-a", "invitations.4 is set, but replicas is 3"),
        ("stopped={1}", "names cell 1, but cells is 1"),
        ("restore.dryRun=true", "needs restore.until or restore.file"),
        (
            "cells=2,stopped=true,restore.cell=1,restore.file=monday,backups.claimName=a",
            "but all are stopped",
        ),
        ("gateway.ingress.host=a.test,gateway.config.require_auth=false", "can serve anonymous"),
        ("recover.pod=4", "the cell has 3 pods"),
        (
            "recover.pod=1,recover.acceptDataLoss=00029d99c3f632f7,invitations.3=kvraft1-a",
            "remove invitations",
        ),
        ("recover.pod=1,restore.file=monday,backups.claimName=saved", "set recover or restore, not both"),
        ("media.bucket=s3://chat,media.claimName=media", "set media.bucket or media.claimName, not both"),
        ("config.state_quota_bytes=10h", "config.state_quota_bytes must be a number of bytes or a size"),
        ("config.history_age_ms_max=1GiB", "must be a number of milliseconds or a duration"),
        ("config.media_uploads_max=1k", "config.media_uploads_max must be a number"),
        ("config.node_id=1", "config.node_id is set per pod"),
        ("restore.file=monday.kvraft", "set backups.claimName"),
        ("restore.until=latest", "set backups.archive"),
        ("restore.until=latest,restore.file=monday", "not both"),
        ("backups.archive=saved,backups.claimName=other", "name different claims"),
        ("backups.credentialsSecret=aws,media.credentialsSecret=other", "must name the same Secret"),
        ("config.cell=1", "config.cell is set by the chart"),
        ("perCell.1.replicas=3", "perCell.1 is set, but cells is 1"),
        (
            "cells=2,perCell.1.replicas=4",
            "set perCell.1.invitations.4 to what `kvctl member add chat-cell1-4.",
        ),
        (
            "gateway.replicas=0,gateway.autoscaling.maxReplicas=4",
            "gateway.replicas is the autoscaler's minimum",
        ),
        (f"{SCALED},gateway.resources.requests.cpu=null", "needs gateway.resources.requests.cpu"),
        ("balance.schedule=@hourly", "needs more than one cell"),
        (f"{OPEN},cells=2,balance.schedule=@hourly,balance.tokenSecret=token", "needs tls.enabled"),
        ("cells=2,restore.file=monday,restore.cell=2", "restore.cell is 2, but cells is 2"),
        ("enabled=false", "give its dependency `condition: kvraft.enabled`"),
        (f"{OPEN},tls.existingSecrets.peers=own", "needs tls.enabled"),
        ("tls.enabled=true,tls.existingSecrets.peers=own,tls.existingSecrets.clients=own", "two Secrets"),
        (
            "tls.existingSecrets.clients=own",
            "set tls.existingSecrets.admin, or tls.clients.issuer",
        ),
        ("tls.peers.issuer.kind=AWSPCAIssuer", "must be one of 'Issuer', 'ClusterIssuer'"),
        ("replica=5", "additional properties 'replica' not allowed"),
    ],
)
def test_invalid_chart_value_is_reported(setting: str, problem: str) -> None:
    rendered = template("--set", setting)
    assert rendered.returncode != 0
    assert problem in rendered.stderr


@pytest.mark.parametrize("values", VALUES, ids=lambda path: path.name)
def test_manifests_are_valid_kubernetes_objects(values: Path) -> None:
    for each in objects(values):
        if each["kind"] not in OF_OPERATORS:
            kubernetes_validate.validate(each, KUBERNETES, strict=True)


@pytest.mark.parametrize("values", VALUES, ids=lambda path: path.name)
def test_every_node_accepts_its_rendered_configuration(values: Path, tmp_path: Path) -> None:
    found = {(each["kind"], each["metadata"]["name"]): each for each in objects(values)}
    nodes, files = found["StatefulSet", "chat"]["spec"], found["Secret", "chat-config"]["stringData"]
    (container,) = nodes["template"]["spec"]["containers"]
    environment = {each["name"]: each.get("value", "") for each in container["env"]}
    assert environment["KVRAFT_CONFIG"] == "/etc/kvraft/config/pod-$(POD).toml"
    assert environment.keys().isdisjoint(environment_variable(key) for key in KEYS if key != "backup_volume")
    assert files.keys() - {"initial-auth.json"} == {f"pod-{n}.toml" for n in range(1, nodes["replicas"] + 1)}
    mounts = {each["mountPath"] for each in container["volumeMounts"]}
    ports = {each["name"]: each["containerPort"] for each in container["ports"]}
    for node_id in range(1, nodes["replicas"] + 1):
        config = _loaded(files[f"pod-{node_id}.toml"], node_id, tmp_path)
        assert config.node_id == node_id
        for name, address in (
            ("clients", config.client_address),
            ("peers", config.peer_address),
            ("ops", config.ops_address),
        ):
            assert address == f"{'[::]' if name == 'ops' else '0.0.0.0'}:{ports[name]}"
        written = {
            config.data_dir,
            config.local_socket and config.local_socket.parent,
            config.backup_directory,
        }
        assert {str(path) for path in written if path} <= mounts


@pytest.mark.needs("helm")
def test_a_configured_backup_volume_replaces_the_name_of_the_claim() -> None:
    values = next(each for each in VALUES if each.name == "full.values.yaml")
    rendered = template("--values", str(values), "--set", "config.backup_volume=second").stdout
    (nodes,) = (each for each in yaml.safe_load_all(rendered) if each and each["kind"] == "StatefulSet")
    (container,) = nodes["spec"]["template"]["spec"]["containers"]
    assert {"name": "KVRAFT_BACKUP_VOLUME", "value": "second"} in container["env"]


def _loaded(text: str, node_id: int, directory: Path) -> ServerConfig:
    """Reads the file of a node, with an invitation and certificates that there are."""
    invitation = Invitation(
        cluster_id=1,
        cluster_name="chat",
        node_id=node_id,
        client_address=f"chat-{node_id}.chat-nodes.messages.svc:7001",
        peer_address=f"chat-{node_id}.chat-nodes.messages.svc:7002",
    )
    text = text.replace("INVITATION", invitation.encode()).replace("/etc/kvraft/", f"{directory}/")
    for folder in ("clients", "peers", "backups", "authorities", "config"):
        (directory / folder).mkdir(exist_ok=True)
        for name in ("tls.crt", "tls.key", "ca.crt", "key", "clients.crt", "peers.crt", "initial-auth.json"):
            (directory / folder / name).touch()
    file = directory / "kvraft.toml"
    file.write_text(text)
    return reader.load(ServerConfig, file, {}, {})


@pytest.mark.parametrize("values", VALUES, ids=lambda path: path.name)
def test_chart_configures_peer_discovery_probes_and_a_disruption_budget(values: Path) -> None:
    found = {(each["kind"], each["metadata"]["name"]): each for each in objects(values)}
    nodes = found["StatefulSet", "chat"]["spec"]
    names = found["Service", nodes["serviceName"]]["spec"]
    assert nodes["podManagementPolicy"] == "Parallel"
    assert (names["clusterIP"], names["publishNotReadyAddresses"]) == ("None", True)
    assert found["PodDisruptionBudget", "chat"]["spec"]["maxUnavailable"] == 1
    (container,) = nodes["template"]["spec"]["containers"]
    assert {
        container[f"{kind}Probe"]["httpGet"]["path"] for kind in ("startup", "liveness", "readiness")
    } == {
        "/startupz",
        "/livez",
        "/readyz",
    }
    labels = nodes["template"]["metadata"]["labels"]
    for each in (names, found["Service", "chat"]["spec"]):
        assert each["selector"].items() <= labels.items()


@pytest.mark.needs("helm")
def test_command_line_values_reach_the_node(tmp_path: Path) -> None:
    found = rendered_with(
        "founders=1,replicas=1,podAntiAffinity=required,podAnnotations.scrape=true,config.data_dir=/elsewhere",
        "config.ops_address=0.0.0.0:9700,config.log_format=text,config.thrift_ms=0",
        "config.tracing_ratio=0.1,config.state_quota_bytes=1e10",
        "config.history_bytes_max=10Gi,config.history_age_ms_max=24h",
    )
    text = found["Secret/chat-config"]["stringData"]["pod-1.toml"]
    config = _loaded(text, 1, tmp_path)
    assert list(config.initial_members) == [1]
    assert (config.ops_address, config.log_format) == ("0.0.0.0:9700", "text")
    assert (config.tracing_ratio, config.state_quota_bytes, config.thrift_ms) == (0.1, 10**10, 0)
    assert (config.history_bytes_max, config.history_age_ms_max) == (10 << 30, 86_400_000)
    assert "ignored: config.data_dir\n" in text
    pod = found["StatefulSet/chat"]["spec"]["template"]
    assert pod["metadata"]["annotations"]["scrape"] == "true"
    assert pod["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert {"name": "ops", "containerPort": 9700} in pod["spec"]["containers"][0]["ports"]
    assert {"name": "ops", "port": 9700} in found["Service/chat-nodes"]["spec"]["ports"]


@pytest.mark.needs("helm")
def test_the_gateway_gets_a_client_certificate() -> None:
    found = rendered_with(
        "tls.enabled=true,tls.clients.issuer.name=a,tls.peers.issuer.name=b,gateway.replicas=1",
        # `helm upgrade --reuse-values` does not supply values that the installed chart lacked.
        "restore=null,clusterDomain=null,affinity=null,podAntiAffinity=null,podAnnotations=null",
        "cells=null,perCell=null,balance=null,push=null,gateway.autoscaling=null",
    )
    pod = found["Deployment/chat-gateway"]["spec"]["template"]["spec"]
    assert (
        pod["volumes"][0]["secret"]["secretName"] == found["Certificate/chat-gateway"]["spec"]["secretName"]
    )
    assert "--key-file=/etc/kvraft/clients/tls.key" in pod["containers"][0]["args"]
    names = set(found["Certificate/chat-clients"]["spec"]["dnsNames"])
    assert {"chat.messages.svc.cluster.local", "*.chat-nodes.messages.svc.cluster.local"} <= names


@pytest.mark.needs("helm")
@pytest.mark.parametrize(
    "tls", ["false,auth.enabled=false", "true,tls.clients.issuer.name=a,tls.peers.issuer.name=b"]
)
def test_gateway_gets_the_hook_flags_and_secret(tls: str) -> None:
    values = f"tls.enabled={tls},gateway.replicas=1,gateway.hook.url=https://app.test/hook"
    assert "needs both url and secret" in template("--set", values).stderr
    found = rendered_with(
        values, "gateway.hook.secret=signing,gateway.hook.content=true,gateway.hook.failOpen=true"
    )
    pod = found["Deployment/chat-gateway"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    secrets = {
        volume["name"]: volume["secret"]["secretName"] for volume in pod["volumes"] if "secret" in volume
    }
    assert secrets.keys() == mounts.keys() - {"config"}
    assert secrets["hook"] == "signing"
    assert [flag for flag in container["args"] if flag.startswith("--hook")] == [
        "--hook-url=https://app.test/hook",
        f"--hook-secret-file={mounts['hook']}/secret",
        "--hook-timeout=2s",
        "--hook-content",
        "--hook-fail-open-on-outage",
    ]


@pytest.mark.needs("helm")
def test_gateway_can_fail_open_only_during_an_outage() -> None:
    hook = "gateway.hook.url=https://app.test/hook,gateway.hook.secret=signing"
    found = rendered_with(f"gateway.replicas=1,{hook}", "gateway.hook.failOpenOnOutage=true")
    (container,) = found["Deployment/chat-gateway"]["spec"]["template"]["spec"]["containers"]
    assert [flag for flag in container["args"] if "fail-open" in flag] == ["--hook-fail-open-on-outage"]


@pytest.mark.needs("helm")
def test_a_push_worker_finds_its_files_and_reaches_the_nodes(tmp_path: Path) -> None:
    assert "needs push.providers and push.keysSecret" in template("--set", "push.replicas=1").stderr
    found = rendered_with(
        "tls.enabled=true,tls.clients.issuer.name=a,tls.peers.issuer.name=b,monitoring.serviceMonitor=true",
        "push.replicas=2,push.keysSecret=keys,push.tokenSecret=pusher,push.providers.web.type=webpush",
        "push.providers.web.key_file=vapid.pem,push.providers.web.subject=mailto:ops@example.org",
        "push.providers.web.allowed_hosts[0]=push.example.org",
        "push.settings.badge_excludes_muted=false,push.env[0].name=HTTPS_PROXY,push.env[0].value=http://proxy.test",
    )
    pod = found["Deployment/chat-push"]["spec"]["template"]
    (container,), volumes = pod["spec"]["containers"], {each["name"]: each for each in pod["spec"]["volumes"]}
    mounts = {each["name"]: tmp_path / each["mountPath"][1:] for each in container["volumeMounts"]}
    mounts["config"].mkdir(parents=True)
    (mounts["config"] / "push.toml").write_text(found["ConfigMap/chat-push"]["data"]["push.toml"])
    keys.create_p256(mounts["config"] / "vapid.pem")
    for volume, names in {"clients": ("ca.crt", "tls.crt", "tls.key"), "token": ("token",)}.items():
        mounts[volume].mkdir(parents=True)
        for name in names:
            (mounts[volume] / name).touch()
    config = push_config(tmp_path / container["args"][1].removeprefix("--config=/"))
    assert config.providers["web"].allowed_hosts == ("push.example.org",)
    assert not config.badge_excludes_muted
    assert container["env"] == [{"name": "HTTPS_PROXY", "value": "http://proxy.test"}]
    assert config.endpoints.split(",")[2] == "chat-3.chat-nodes.messages.svc:7001"
    assert config.metrics_address.endswith(f":{container['ports'][0]['containerPort']}")
    assert config.tls.key_file.resolve() == mounts["clients"].resolve() / "tls.key"
    assert config.token_file.resolve() == mounts["token"].resolve() / "token"
    assert volumes["clients"]["secret"]["secretName"] == found["Certificate/chat-push"]["spec"]["secretName"]
    selector = {"matchLabels": pod["metadata"]["labels"]}
    assert {"podSelector": selector} in found["NetworkPolicy/chat"]["spec"]["ingress"][1]["from"]
    assert found["PodMonitor/chat-push"]["spec"]["selector"] == selector


def created_claims(found: Objects) -> dict[str, Any]:
    """Returns the claims that the setup Job creates, by name."""
    (job,) = (each for name, each in found.items() if name.startswith("Job/chat-setup"))
    settings = json.loads(job["spec"]["template"]["spec"]["containers"][0]["env"][0]["value"])
    return {each["metadata"]["name"]: each for each in settings["claims"]}


@pytest.mark.needs("helm")
def test_a_restore_fills_the_first_volume_while_no_node_runs() -> None:
    found = rendered_with("restore.file=monday.kvraft,backups.claimName=saved,backups.keySecret=key")
    nodes, pod = found["StatefulSet/chat"]["spec"], found["Job/chat-restore"]["spec"]["template"]["spec"]
    claim = created_claims(found)["data-chat-1"]
    assert nodes["replicas"] == 0
    assert claim["spec"] == nodes["volumeClaimTemplates"][0]["spec"]
    assert claim["metadata"]["annotations"].items() >= KEPT.items()
    (container,) = pod["containers"]
    assert {each["name"] for each in container["volumeMounts"]} == {each["name"] for each in pod["volumes"]}
    assert container["args"] == [
        "restore",
        "/backups/monday.kvraft",
        "--config=/etc/kvraft/config/pod-1.toml",
        "--erasures=/backups/chat-erasures.jsonl",
        "--encryption-key=/etc/kvraft/backups/key",
    ]


@pytest.mark.needs("helm")
def test_a_further_cell_restarts_no_existing_node() -> None:
    secured = "tls.enabled=true,tls.clients.issuer.name=a,tls.peers.issuer.name=b,gateway.replicas=1"
    one, two, three = (
        {
            name: each
            for name, each in rendered_with(secured, f"cells={count}").items()
            if each["kind"] not in ("Job", "Role")
        }
        for count in (1, 2, 3)
    )
    changed = {name for name in one if one[name] != two[name]}
    assert changed == {"NetworkPolicy/chat", "Deployment/chat-gateway"}
    assert two.items() <= three.items()
    assert "*.chat-cell2-nodes.messages.svc" in three["Certificate/chat-cell2-peers"]["spec"]["dnsNames"]
    assert "Certificate/chat-cell2-gateway" not in three


@pytest.mark.needs("helm")
def test_the_gateway_runs_workers() -> None:
    found = rendered_with("gateway.replicas=1,gateway.workers=4")
    (gateway,) = found["Deployment/chat-gateway"]["spec"]["template"]["spec"]["containers"]
    assert "--workers=4" in gateway["args"]


@pytest.mark.needs("helm")
def test_the_gateway_lists_the_nodes_of_a_second_cell() -> None:
    found = rendered_with("gateway.replicas=1,cells=3,perCell.1.founders=5")
    (gateway,) = found["Deployment/chat-gateway"]["spec"]["template"]["spec"]["containers"]
    assert gateway["env"][0]["value"].split(",") == [
        *(f"chat-{pod}.chat-nodes.messages.svc:7001" for pod in range(1, 4)),
        *(f"chat-cell1-{pod}.chat-cell1-nodes.messages.svc:7001" for pod in range(1, 6)),
    ]


@pytest.mark.needs("helm")
def test_each_cell_is_its_own_raft_group(tmp_path: Path) -> None:
    found = rendered_with(
        "cells=3,replicas=4,invitations.4=INVITATION,backups.claimName=saved,monitoring.serviceMonitor=true",
        "perCell.2.founders=5,perCell.2.storage.size=1Ti,perCell.2.config.slow_call_ms=7",
    )
    names = ["chat", "chat-cell1", "chat-cell2"]
    configs = [
        _loaded(found[f"Secret/{name}-config"]["stringData"]["pod-1.toml"], 1, tmp_path) for name in names
    ]
    assert [(each.cluster_name, each.cell, len(each.initial_members)) for each in configs] == [
        ("chat", 0, 3),
        ("chat", 1, 3),
        ("chat", 2, 5),
    ]
    assert [each.slow_call_ms for each in configs] == [500, 500, 7]
    sets = {name: found[f"StatefulSet/{name}"]["spec"] for name in names}
    assert [each["replicas"] for each in sets.values()] == [4, 3, 5]
    jobs = set()
    for name, nodes in sets.items():
        for selector in (
            nodes["selector"]["matchLabels"],
            found[f"Service/{name}-nodes"]["spec"]["selector"],
            found[f"PodDisruptionBudget/{name}"]["spec"]["selector"]["matchLabels"],
        ):
            pods = {other: each["template"]["metadata"]["labels"] for other, each in sets.items()}
            assert [other for other, labels in pods.items() if selector.items() <= labels.items()] == [name]
        kubernetes_validate.validate(found[f"NetworkPolicy/{name}"], KUBERNETES, strict=True)
        job_label = found[f"ServiceMonitor/{name}"]["spec"]["jobLabel"]
        jobs.add(found[f"Service/{name}-nodes"]["metadata"]["labels"][job_label])
    assert jobs == set(names)


@pytest.mark.needs("helm")
def test_all_cells_are_restored_together() -> None:
    found = rendered_with("cells=2,backups.claimName=saved,restore.file=monday")
    for name in ("chat", "chat-cell1"):
        assert found[f"StatefulSet/{name}"]["spec"]["replicas"] == 0
        assert f"data-{name}-1" in created_claims(found)
        assert found[f"Job/{name}-restore"]["spec"]["template"]["spec"]["containers"][0]["args"][1:] == [
            "/backups/monday",
            "--config=/etc/kvraft/config/pod-1.toml",
            "--erasures=/backups",
        ]


@pytest.mark.needs("helm")
@pytest.mark.parametrize(
    ("cell", "restored", "running", "taken"),
    [(0, "chat", "chat-cell1", "7-9"), (1, "chat-cell1", "chat", "0")],
)
def test_one_cell_is_restored_while_the_others_run(
    cell: int, restored: str, running: str, taken: str
) -> None:
    found = rendered_with(
        f"cells=2,backups.claimName=saved,restore.file=monday,restore.cell={cell},restore.takeShards={taken}"
    )
    assert [found[f"StatefulSet/{each}"]["spec"]["replicas"] for each in (restored, running)] == [0, 3]
    assert [name for name in found if name.endswith("-restore")] == [f"Job/{restored}-restore"]
    (container,) = found[f"Job/{restored}-restore"]["spec"]["template"]["spec"]["containers"]
    given, extra, _ = restore.make_parser(click.Context(restore)).parse_args(container["args"][1:])
    assert (given["erasures"], given["rejoin"], given["taken"], extra) == (["/backups"], True, taken, [])


@pytest.mark.needs("helm")
def test_a_restore_takes_the_chosen_histories() -> None:
    chosen = "restore.histories={00029d99c3f632f7,001adb6f301b00f0},restore.acceptInconsistency=true"
    found = rendered_with("restore.until=latest,backups.archive=saved,backups.keySecret=key", chosen)
    (container,) = found["Job/chat-restore"]["spec"]["template"]["spec"]["containers"]
    given, _, _ = restore.make_parser(click.Context(restore)).parse_args(container["args"][1:])
    assert given["history_ids"] == ["00029d99c3f632f7", "001adb6f301b00f0"]
    assert given["accept_inconsistency"]


@pytest.mark.needs("helm")
def test_the_autoscaler_owns_the_number_of_gateways() -> None:
    found = rendered_with(
        SCALED, "gateway.autoscaling.memoryPercent=0,gateway.autoscaling.streamsPerPod=8000"
    )
    scaler = found["HorizontalPodAutoscaler/chat-gateway"]["spec"]
    target = found["{kind}/{name}".format(**scaler["scaleTargetRef"])]
    assert "replicas" not in target["spec"], "each upgrade would reset it"
    assert (scaler["minReplicas"], scaler["maxReplicas"]) == (2, 8)
    cpu, streams = scaler["metrics"]
    assert cpu["resource"] == {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 70}}
    assert streams["pods"]["target"]["averageValue"] == "8000"
    assert scaler["behavior"]["scaleDown"]["policies"] == [{"type": "Pods", "value": 1, "periodSeconds": 300}]


def gateway_container(*settings: str) -> dict[str, Any]:
    return rendered_with(*settings)["Deployment/chat-gateway"]["spec"]["template"]["spec"]["containers"][0]


def connections_max(*settings: str) -> int:
    flags = dict(each.partition("=")[::2] for each in gateway_container(*settings)["args"])
    return int(flags.get("--connections-max", 12_000))


@pytest.mark.needs("helm")
@pytest.mark.parametrize(
    ("setting", "workers", "target_mib"),
    [
        ("gateway.connectionsMax=null", 1, 512),
        ("gateway.resources.requests.memory=1.5Gi", 4, 1_536),
        ("gateway.resources.requests.memory=2G,gateway.autoscaling.memoryPercent=50", 1, 953),
        ("gateway.resources.requests.memory=null", 1, 1_024),
    ],
)
def test_idle_devices_reach_the_memory_target_before_the_connection_limit(
    setting: str, workers: int, target_mib: int
) -> None:
    limit = connections_max(SCALED, setting, "gateway.memoryMaxPercent=0", f"gateway.workers={workers}")
    full_mib = 80 * workers + limit * IDLE_DEVICE_KIB / 1_024
    assert 1.2 < full_mib / target_mib < 1.5, "an autoscaler ignores an excess of 10 %"


@pytest.mark.needs("helm")
def test_the_connection_limit_leaves_space_for_the_stream_target_unless_it_is_set() -> None:
    streams = "gateway.autoscaling.memoryPercent=0,gateway.autoscaling.streamsPerPod=20000"
    assert connections_max(SCALED, streams) > 22_000
    assert connections_max(SCALED, streams, "gateway.connectionsMax=3000000") == 3_000_000
    assert connections_max("gateway.replicas=2") == 12_000


@pytest.mark.needs("helm")
@pytest.mark.parametrize(
    ("setting", "flags"),
    [
        ("gateway.workers=1", ["--memory-max=819MiB"]),
        ("gateway.memoryMaxPercent=0", []),
        ("gateway.resources.limits=null", []),
    ],
)
def test_a_gateway_refuses_streams_below_its_memory_limit(setting: str, flags: list[str]) -> None:
    assert [each for each in gateway_container(SCALED, setting)["args"] if "memory" in each] == flags


@pytest.mark.needs("helm")
@pytest.mark.parametrize("request_of_memory", ["1Gi", "null"])
def test_a_memory_target_that_the_gateways_cannot_exceed_is_refused(request_of_memory: str) -> None:
    values = f"{SCALED},gateway.resources.requests.memory={request_of_memory}"
    refused = template(f"--set={values},gateway.autoscaling.memoryPercent=80")
    assert (refused.returncode, "memoryPercent to at most 63," in refused.stderr) == (1, True)
    assert template(f"--set={values},gateway.autoscaling.memoryPercent=63").returncode == 0


@pytest.mark.needs("helm")
def test_a_full_or_busy_gateway_passes_its_probes() -> None:
    container = gateway_container("gateway.replicas=2")
    for probe in (container["livenessProbe"], container["readinessProbe"]):
        assert probe["httpGet"]["port"] == "metrics"
        assert probe["timeoutSeconds"] > 3, "the parent waits that long for a hung worker"


@pytest.mark.needs("helm")
@pytest.mark.parametrize("release", ["2026", "chat.eu", "no"])
def test_every_release_name_gives_valid_names_and_labels(release: str) -> None:
    for each in rendered_with("cells=2,gateway.replicas=2,auth.enabled=false", release=release).values():
        assert re.fullmatch(r"[a-z]([a-z0-9-]{0,61}[a-z0-9])?", each["metadata"]["name"])
        assert each["metadata"]["labels"]["app.kubernetes.io/instance"] == release


@pytest.mark.needs("helm")
def test_a_drain_leaves_a_gateway_and_taints_leave_no_pod_pending() -> None:
    found = rendered_with("gateway.replicas=2")
    budget = found["PodDisruptionBudget/chat-gateway"]["spec"]
    assert (budget["maxUnavailable"], budget["unhealthyPodEvictionPolicy"]) == (1, "AlwaysAllow")
    assert budget["selector"] == found["Deployment/chat-gateway"]["spec"]["selector"]
    for each in found["StatefulSet/chat"]["spec"]["template"]["spec"]["topologySpreadConstraints"]:
        assert each["whenUnsatisfiable"] == "ScheduleAnyway" or each["nodeTaintsPolicy"] == "Honor"


@pytest.mark.needs("helm")
@pytest.mark.parametrize(
    ("archive", "location"), [("s3://vault/chat", "s3://vault/chat"), ("saved", "/backups")]
)
def test_one_value_archives_every_cell_under_one_key(archive: str, location: str, tmp_path: Path) -> None:
    found = rendered_with(f"cells=2,backups.archive={archive}")
    for name in ("chat", "chat-cell1"):
        config = _loaded(found[f"Secret/{name}-config"]["stringData"]["pod-1.toml"], 1, tmp_path)
        assert (config.archive_location, config.backup_archive_interval_ms) == (location, 10_000)
        pod = found[f"StatefulSet/{name}"]["spec"]["template"]["spec"]
        volumes = {each["name"]: each for each in pod["volumes"]}
        assert volumes["backup-key"]["secret"]["secretName"] == "chat-backup-key"
        assert ("backups" in volumes) == (location == "/backups")


@pytest.mark.needs("helm")
@pytest.mark.parametrize(("cells", "flags"), [("1", []), ("2", []), ("2,restore.cell=0", ["--rejoin"])])
def test_a_bucket_is_restored_to_a_time(cells: str, flags: list[str]) -> None:
    backups = "backups.archive=s3://vault,backups.keySecret=key,backups.credentialsSecret=aws"
    found = rendered_with(f"cells={cells},restore.until=2026-12-20T14:05:00Z", backups)
    assert found["StatefulSet/chat"]["spec"]["replicas"] == 0
    (container,) = found["Job/chat-restore"]["spec"]["template"]["spec"]["containers"]
    assert container["envFrom"] == [{"secretRef": {"name": "aws"}}]
    assert container["args"] == [
        "restore",
        "--until=2026-12-20T14:05:00Z",
        "--config=/etc/kvraft/config/pod-1.toml",
        *flags,
        "--encryption-key=/etc/kvraft/backups/key",
    ]


@pytest.mark.needs("helm")
@pytest.mark.parametrize("archive", ["", "saved"])
def test_an_installation_without_backups_warns(archive: str, tmp_path: Path) -> None:
    text = notes(tmp_path, f"--set=backups.archive={archive}")
    assert ("has no backups" in text, "Keep a copy" in text) == (not archive, bool(archive))


@pytest.mark.needs("helm")
@pytest.mark.parametrize(
    ("values", "is_open"),
    [
        (OPEN, True),
        ("auth.enabled=false", True),
        ("auth.enabled=false,config.require_auth=true", False),
        ("replicas=3", False),
    ],
)
def test_an_open_release_warns_also_without_helm_install(values: str, is_open: bool, tmp_path: Path) -> None:
    for text in (notes(tmp_path, f"--set={values}"), template("--set", values).stdout):
        assert ("gives anonymous callers full access" in text) == is_open


@pytest.mark.needs("helm")
@pytest.mark.parametrize(
    ("values", "replicas", "jobs"),
    [
        (
            "restore.until=latest,restore.dryRun=true",
            [3, 3],
            {"chat-dry-run", "chat-cell1-dry-run", "chat-configure"},
        ),
        (
            "restore.until=latest,restore.dryRun=true,restore.cell=1",
            [3, 3],
            {"chat-cell1-dry-run", "chat-configure"},
        ),
        ("restore.until=latest,stopped=true", [0, 0], set()),
        ("restore.until=latest", [0, 0], {"chat-restore", "chat-cell1-restore"}),
        ("stopped={0}", [0, 3], set()),
        ("recover.pod=2,recover.cell=1", [3, 0], {"chat-cell1-inspect-2"}),
        ("recover.pod=2,recover.acceptDataLoss=00029d99c3f632f7", [0, 3], {"chat-recover"}),
        ("restore=null,recover=null,invitations.4=", [3, 3], {"chat-configure"}),
    ],
)
def test_no_step_of_a_restore_or_recovery_has_a_manifest_with_data_or_a_key(
    values: str, replicas: list[int], jobs: set[str]
) -> None:
    found = rendered_with(
        "cells=2,backups.archive=saved,auth.issuer.name=login,auth.issuer.generateKey=true",
        values,
    )
    assert [found[f"StatefulSet/{each}"]["spec"]["replicas"] for each in ("chat", "chat-cell1")] == replicas
    names = {re.sub(r"-[0-9a-f]{5}$", "", name) for name in found}
    assert {name[4:] for name in names if name.startswith("Job/")} == {
        "chat-setup",
        "chat-pre-rollback",
        "chat-pre-upgrade",
        *jobs,
    }
    stored = {name for name in names if name.startswith(("Secret/", "PersistentVolumeClaim/"))}
    assert stored == {"Secret/chat-config", "Secret/chat-cell1-config"}
    for job in (each for name, each in found.items() if "dry-run" in name):
        pod = job["spec"]["template"]["spec"]
        assert "--dry-run" in pod["containers"][0]["args"]
        assert "ephemeral" in next(each for each in pod["volumes"] if each["name"] == "data")


@pytest.mark.needs("helm")
@pytest.mark.parametrize("values", ["auth.enabled=true", "auth.enabled=false,config.require_auth=true"])
def test_the_ingress_reaches_only_gateways_that_require_auth(values: str) -> None:
    before = rendered_with(OPEN, "gateway.replicas=1")
    after = rendered_with("gateway.replicas=1,gateway.ingress.host=chat.test", values)
    (path,) = after["Ingress/chat-gateway"]["spec"]["rules"][0]["http"]["paths"]
    selector = after[f"Service/{path['backend']['service']['name']}"]["spec"]["selector"]
    pods = [each["Deployment/chat-gateway"]["spec"]["template"] for each in (before, after)]
    assert [selector.items() <= each["metadata"]["labels"].items() for each in pods] == [False, True]
    assert "require_auth = true" in after["ConfigMap/chat-gateway"]["data"]["gateway.toml"]


@pytest.mark.needs("helm")
def test_a_release_has_mtls_auth_and_two_gateways_by_default(tmp_path: Path) -> None:
    found = rendered()
    config = _loaded(found["Secret/chat-config"]["stringData"]["pod-1.toml"], 1, tmp_path)
    assert config.require_auth
    assert config.tls_client_ca_file
    assert config.peer_tls_ca_file
    assert found["Deployment/chat-gateway"]["spec"]["replicas"] == 2
    assert "require_auth = true" in found["ConfigMap/chat-gateway"]["data"]["gateway.toml"]


@pytest.mark.needs("helm")
def test_an_installation_without_certificates_names_the_choices() -> None:
    cluster = "--api-versions=apps/v1/StatefulSet"
    refusal = template(cluster).stderr
    for choice in ("install cert-manager", "tls.existingSecrets", OPEN):
        assert choice in refusal
    holders = ("clients", "peers", "gateway", "admin", "service")
    own = ",".join(f"tls.existingSecrets.{each}={each}" for each in holders)
    for remedy in ("--api-versions=cert-manager.io/v1", f"--set={own}", f"--set={OPEN}"):
        assert template(cluster, remedy).returncode == 0, remedy


@pytest.mark.needs("helm")
def test_the_notes_name_each_removed_value_once(tmp_path: Path) -> None:
    values = {
        "defaults": "0.9",
        "setupJob": "false",
        "strictChecks": "false",
        "tls.watchAuthorities": "true",
        "gateway.inheritScheduling": "false",
        "gateway.hook.failOpen": "true",
    }
    text = notes(tmp_path / "set", *(f"--set={name}={value}" for name, value in values.items()))
    assert {name: text.count(name) for name in values} == dict.fromkeys(values, 1)
    assert "removed" not in notes(tmp_path / "unset")
