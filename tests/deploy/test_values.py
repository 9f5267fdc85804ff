"""Every documented value renders, and the product accepts every configuration that results."""

from __future__ import annotations

import json
import re
import shlex
import tempfile
import tomllib
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any

import click
import pytest
import yaml
from click.testing import CliRunner

from kvctl.commands.issuer import set_ as issuer_set
from kvraft.api.invitation import Invitation
from kvraft.commands.main import main
from kvraft.config.settings import KEYS
from tests.deploy.containers import Container, Release
from tests.deploy.rendering import CHART, OPEN, Objects, manual_values, rendered, validated
from tests.docs.blocks import PAGES, blocks_of

pytestmark = pytest.mark.needs("helm")

HERE = Path(__file__).parent
PLATFORM = f"--values={HERE}/platform.yaml"
INVITATION = Invitation(
    cluster_id=1, cluster_name="chat", node_id=7, client_address="127.0.0.1:1", peer_address="127.0.0.1:2"
).encode()
FULL = (
    f"--values={HERE}/full.values.yaml",
    f"--set=invitations.4={INVITATION},backups.keySecret=own-backup-key,media.credentialsSecret=s3",
)
RESTORE = (
    "--set=restore.file=monday,restore.erasures=.,restore.acceptResurrection=true,restore.takeShards=7",
    "--set=restore.cell=1,restore.acceptInconsistency=true,restore.deletePushTokens=true,backups.claimName=saved",
    "--set=restore.skipLater={devices},restore.histories={00029d99c3f632f7}",
    "--set=recover.cell=1,recover.logFrom=data-chat-cell1-3",
)


@pytest.fixture
def tmp_path() -> Iterator[Path]:
    """Short enough for the paths of the admin sockets."""
    with tempfile.TemporaryDirectory() as directory:
        yield Path(directory)


def check(container: Container) -> str:
    """Returns the output of the product's check for a container's command."""
    command, *flags = container.arguments
    words = {"serve": ["config", "check"], "gateway": ["gateway", "--check"], "push": ["push", "check"]}
    result = CliRunner().invoke(main, [*words[command], *flags], env=container.environment)
    assert result.exit_code == 0, result.output
    return result.output


def check_all(objects: Objects, directory: Path) -> dict[str, str]:
    """Returns the output of each check of a configuration. The commands of Jobs are parsed."""
    release, outputs = Release(validated(objects), directory), {}
    for name, each in objects.items():
        if each["kind"] == "StatefulSet":
            for ordinal in range(1, each["spec"]["replicas"] + 1):
                outputs[name] = check(release.container(name, ordinal))
        elif each["kind"] == "Deployment":
            outputs[name] = check(release.container(name))
        elif each["kind"] in ("Job", "Pod"):
            container = release.container(name)
            if container.arguments:
                command = main.commands[container.arguments[0]]
                command.make_parser(click.Context(command)).parse_args(container.arguments[1:])
    return outputs


def helm_commands() -> Iterator[list[str]]:
    """Yields the flags that set values, for each Helm command of the manual."""
    for block in (block for page in PAGES for block in blocks_of(page)):
        for line in re.findall(r"^\$ helm (?:install|upgrade) .*--set.*", block.code, re.MULTILINE):
            words = shlex.split(
                line.removesuffix("\\").replace("$invitation", INVITATION).replace("$id", "00029d99c3f632f7"),
                comments=True,
            )
            yield [f"{a}={b}" for a, b in pairwise(words) if a.startswith("--set")]


def paths(values: Any, prefix: str = "") -> Iterator[str]:
    for key, value in values.items() if isinstance(values, dict) else ():
        yield f"{prefix}{key}"
        yield from paths(value, f"{prefix}{key}.")


@pytest.mark.parametrize(
    "words", [(), FULL, (PLATFORM,), (PLATFORM, *RESTORE)], ids=["plain", "full", "platform", "restore"]
)
def test_the_product_accepts_every_rendered_configuration(words: tuple[str, ...], tmp_path: Path) -> None:
    assert check_all(rendered(*words), tmp_path)


def test_the_product_accepts_the_values_and_commands_of_the_manual(tmp_path: Path) -> None:
    installation, *others = manual_values(tmp_path)
    commands = list(helm_commands())
    assert len(commands) > 10
    for number, words in enumerate([others, *commands]):
        cells = ["--set=cells=2"] if re.search(r"cell=1|\{1\}|balance", " ".join(words)) else []
        assert "Deployment/chat-gateway" in check_all(
            rendered(installation, *cells, *words), tmp_path / str(number)
        )


def test_these_tests_set_every_value(tmp_path: Path) -> None:
    files = [each.removeprefix("--values=") for each in (PLATFORM, FULL[0], *manual_values(tmp_path))]
    given = {path for file in files for path in paths(yaml.safe_load(Path(file).read_text()))}
    flags = " ".join([*RESTORE, *(each for words in helm_commands() for each in words)])
    given |= {"restore", "recover", *re.findall(r"[=,]([\w.]+)(?==)", flags)}
    assert set(paths(yaml.safe_load((CHART / "values.yaml").read_text()))) - given == set()


def test_the_examples_in_the_comments_of_the_values_are_accepted(tmp_path: Path) -> None:
    text = (CHART / "values.yaml").read_text().replace("kvraft1-...", INVITATION)
    text = re.sub(
        r"^( *)(\w+): \{\}\n((?:\1#  .*\n)+)",
        lambda m: f"{m[1]}{m[2]}:\n{m[3].replace('#', '')}",
        text,
        flags=re.M,
    )
    text = re.sub(r"(?:\{\}|\[\]) # (?:.*, )?such as ([\[{].*[\]}]).*", r"\1", text)
    values = yaml.safe_load(text)
    assert values["config"]["backup_s3_endpoint"]
    assert values["gateway"]["policy"]
    del values["perCell"][1]["invitations"], values["perCell"][1]["replicas"]  # this invitation is for cell 0
    (tmp_path / "examples.yaml").write_text(yaml.safe_dump(values))
    settings = "replicas=4,cells=2,serviceAccount.create=true,push.replicas=1,push.keysSecret=push-keys"
    words = f"--values={tmp_path}/examples.yaml", manual_values(tmp_path)[0], f"--set={settings}"
    assert "Deployment/chat-push" in check_all(rendered(*words), tmp_path)


def test_every_value_that_the_manual_names_exists() -> None:
    known = set(paths(yaml.safe_load((CHART / "values.yaml").read_text()))) | {
        f"config.{key}" for key in KEYS
    }
    groups = "|".join(each for each in known if "." not in each)
    pages = [page for page in PAGES if page.parent.name == "operating"]
    named = {each for page in pages for each in re.findall(rf"`((?:{groups})\.[\w.]+)[`=]", page.read_text())}
    files = {each for each in named if each.endswith((".toml", ".env", ".json", ".crt", ".key"))}
    assert named - files - known == {"perCell.N.storage"}


def test_the_schema_accepts_every_key_of_a_node() -> None:
    schema = json.loads((CHART / "values.schema.json").read_text())
    assert [
        key for key in KEYS if not re.match(schema["properties"]["config"]["propertyNames"]["pattern"], key)
    ] == []


def issuer_of(release: Release) -> dict[str, Any]:
    arguments = json.loads(release.container("Job/chat-configure").environment["SETTINGS"])["issuer"]
    given, _, _ = issuer_set.make_parser(click.Context(issuer_set)).parse_args(arguments)
    return given


def test_no_check_has_a_remark_on_the_manuals_values(tmp_path: Path) -> None:
    for output in check_all(rendered(*manual_values(tmp_path)[:2]), tmp_path).values():
        assert [line for line in output.splitlines() if not line.startswith("good")] == []


def test_the_job_sets_every_setting_of_the_issuer_also_if_it_is_empty(tmp_path: Path) -> None:
    given = issuer_of(Release(rendered(manual_values(tmp_path)[0]), tmp_path))
    cleared = dict.fromkeys(("jwks_url", "audience_claim", "subject_claim", "user_id_prefix"), "")
    assert given.items() >= (cleared | {"login_time_claim": "auth_time"}).items()


@pytest.mark.parametrize(("value", "rate"), [("name=login", None), ("operationsPerSecond=0", "0")])
def test_the_job_changes_the_issuers_rate_limit_only_on_request(
    tmp_path: Path, value: str, rate: str | None
) -> None:
    objects = rendered(manual_values(tmp_path)[0], f"--set=auth.issuer.{value}")
    assert issuer_of(Release(objects, tmp_path)).get("operations_per_second") == rate


@pytest.mark.parametrize(
    ("values", "is_closed"),
    [
        (OPEN, False),
        (f"{OPEN},defaults=0.9", False),
        (f"{OPEN},config.require_auth=true", True),
        (f"{OPEN},config.defaults=0.9", True),
        (f"{OPEN},env[0].name=KVRAFT_DEFAULTS,env[0].value=0.9", True),
        (f"{OPEN},envFrom[0].secretRef.name=a,config.require_auth=false", False),
        (f"{OPEN},gateway.service.type=LoadBalancer,gateway.config.require_auth=false", False),
        (f"{OPEN},service.type=LoadBalancer,config.require_auth=false", False),
        (f"{OPEN},service.type=NodePort,gateway.service.type=NodePort,config.require_auth=true", True),
    ],
)
def test_nodes_and_gateways_are_open_or_closed_explicitly(values: str, is_closed: bool) -> None:
    objects = rendered(f"--set={values},gateway.replicas=1")
    node = objects["Secret/chat-config"]["stringData"]["pod-1.toml"]
    gateway = objects["ConfigMap/chat-gateway"]["data"]["gateway.toml"]
    assert tomllib.loads(node)["require_auth"] is is_closed
    assert tomllib.loads(gateway)["require_auth"] is is_closed


@pytest.mark.parametrize("values", [OPEN, "gateway.replicas=0"])
def test_a_release_can_have_no_gateway(values: str) -> None:
    assert "Deployment/chat-gateway" not in rendered(f"--set={values}")


def test_platform_values_reach_the_pods(tmp_path: Path) -> None:
    objects = rendered(PLATFORM)
    pods = {
        name: each["spec"].get("jobTemplate", each)["spec"].get("template", each)
        for name, each in (objects | rendered(PLATFORM, *RESTORE)).items()
        if each["kind"] in ("StatefulSet", "Deployment", "Job", "CronJob", "Pod")
    }
    for name, pod in pods.items():
        spec, container = pod["spec"], pod["spec"]["containers"][0]
        is_gateway = name == "Deployment/chat-gateway"
        assert spec["nodeSelector"] == {"pool": "edge" if is_gateway else "storage"}, name
        assert (spec["priorityClassName"], len(spec["tolerations"])) == ("high", 1)
        assert pod["metadata"]["labels"]["cost-center"] == "20270102"
        assert "omitted" not in pod["metadata"]["labels"]
        assert spec["securityContext"].keys().isdisjoint({"runAsUser", "runAsGroup", "fsGroup"})
        assert (container["imagePullPolicy"], container["image"][:20]) == ("Always", "kvraft:1.0.1@sha256:")
        is_guard = "kvraft/guard" in pod["metadata"]["labels"]  # it precedes the ConfigMap
        assert ("SSL_CERT_FILE" in [each["name"] for each in container["env"]]) != is_guard
    for name in ("StatefulSet/chat", "StatefulSet/chat-cell1", "Job/chat-cell1-restore"):
        spec = pods[name]["spec"]
        assert (spec["serviceAccountName"], spec["runtimeClassName"]) == ("storage", "gvisor")
        assert {"name": "TZ", "value": "UTC"} in spec["containers"][0]["env"]
        assert "nodeAffinity" in spec["affinity"]
    assert [each["name"] for each in pods["StatefulSet/chat"]["spec"]["containers"]] == ["kvraft", "logs"]
    given = issuer_of(Release(objects, tmp_path))
    assert (given["name"], given["login_time_claim"]) == ("https://login.example.org/$(POD)$$", "login")
