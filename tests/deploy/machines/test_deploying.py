"""deploying.md as written, from bare machines to a first message, and changes under a checked load."""

from __future__ import annotations

import json
import re
import secrets
import ssl
import urllib.error
import urllib.request
from base64 import b64encode

from tests.deploy.machines import site
from tests.deploy.machines.cache import HERE
from tests.deploy.machines.deployment import (
    GATEWAY,
    GATEWAYS,
    NODES,
    PAUSE_MAX_S,
    SECOND_GATEWAY,
    Deployment,
)
from tests.deploy.machines.manual import CHANGING, DEPLOYING, UPGRADES

COMMANDS_MAX = 7
UNCHANGED = "... Nothing to change."
HOOK_SETTINGS = """
hook_url = "http://127.0.0.1:9000/authorize"
hook_secret_file = "/run/credentials/kvraft-gateway.service/hook.secret"
"""


def count(commands: list[str]) -> int:
    """Counts each part of a chain or a pipeline, and a here-document with its command."""
    lines = (each.replace("\\\n", "").splitlines()[0].partition(" # ")[0] for each in commands)
    return sum(len(re.split(r"&&|\|\||[;|]", each)) for each in lines)


def send(deployment: Deployment, user: str, receiver: str) -> str:
    """Returns the gateway's response to a message, which the load ignores."""
    message = {"messageId": secrets.token_hex(8), "userId": receiver, "contentType": "CONTENT_TYPE_OPAQUE"}
    request = urllib.request.Request(
        f"https://{site.GATEWAY_NAME}/v1/messages",
        json.dumps({"message": message | {"payload": b64encode(b"Hello").decode()}}).encode(),
        {"Authorization": f"Bearer {deployment.issuer().token(user)}"},
    )
    trusted = ssl.create_default_context(cafile=deployment.file("chat/gateway/ca.pem"))
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trusted)
    )
    try:
        with opener.open(request, timeout=60) as response:
            return response.reason
    except urllib.error.HTTPError as error:
        with error:
            return error.read().decode()


def test_seven_commands_lead_from_bare_machines_to_a_first_message(empty: Deployment) -> None:
    empty.is_bare = True
    empty.add_workstation()
    empty.add_machines(*NODES, GATEWAY)
    operator = empty.operator
    operator.follow(DEPLOYING, "Installation")
    applied = operator.follow(DEPLOYING, "Three machines")
    assert operator.follow(DEPLOYING, "A first message") == "ann: Hello, Bob\n"
    print(f"=== {count(operator.typed)} commands led to a first message")
    assert count(operator.typed) <= COMMANDS_MAX
    empty.save_image()
    empty.is_bare = False

    # The file server still belongs to root, and each machine has given `kvraft` another ID.
    assert len({empty.machines[each].console("id -u kvraft") for each in NODES}) == len(NODES)
    assert re.search("warning.*/mnt/backups", applied)
    operator.quote(DEPLOYING, "Using kvctl", ". chat/admin/env")
    assert "/mnt/backups" in operator.refusal("kvctl status --check")
    empty.share_storage(*NODES)
    for each in NODES:
        operator.type(f"ssh {each} install /dev/stdin upgrade-kvraft.sh <<< 'systemctl restart kvraft'")
    operator.follow(UPGRADES, "Other installations")
    empty.await_no_alarm()

    assert operator.follow(DEPLOYING, "Using kvctl").endswith("hello\n")
    assert "CREDENTIALS_MISSING" in operator.quote(DEPLOYING, "Using kvctl", "env -u", fails=True)


def test_the_unit_makes_the_directories_of_the_system_read_only(deployment: Deployment) -> None:
    system = ["/usr", "/etc", "/etc/kvraft/tls", "/opt/kvraft/lib", "/run", "/var/lib"]
    assert deployment.read_only(NODES[0], *system, "/run/kvraft", "/var/lib/kvraft", "/mnt/backups") == system


def test_a_changed_configuration_restarts_only_its_processes(deployment: Deployment) -> None:
    operator = deployment.operator
    nodes, gateway = deployment.starts(*NODES), deployment.starts(GATEWAY)
    with deployment.load() as load:
        with load.phase("a change of all nodes", PAUSE_MAX_S):
            steps = operator.read(CHANGING, "Changing a deployment")
            steps.through("--dry-run")
            assert deployment.starts(*NODES) == nodes
            steps.finish()
        changed = deployment.starts(*NODES)
        assert set(changed).isdisjoint(nodes)
        for each in NODES:
            assert "slow_call_ms = 500" in deployment.machines[each].console("cat /etc/kvraft/kvraft.toml")
        operator.type("kvraft apply chat", UNCHANGED)

        operator.type("ssh 10.0.0.3 \"echo '# my edit' | sudo tee -a /etc/kvraft/kvraft.toml\"")
        assert "# my edit" in operator.type("kvraft apply chat # exit code 2")
        assert deployment.starts(*NODES, GATEWAY) == changed + gateway
        operator.type("ssh 10.0.0.3 sudo sed -i /my.edit/d /etc/kvraft/kvraft.toml")
        load.stop()
        load.verify_stored()


def test_a_hook_that_is_added_to_running_gateways_is_enforced(deployment: Deployment) -> None:
    operator, nodes = deployment.operator, deployment.starts(*NODES)
    deployment.add_machines(SECOND_GATEWAY)
    for each in GATEWAYS:
        deployment.machines[each].console("cat > /opt/hook.py", stdin=(HERE / "hook.py").read_text())
        deployment.machines[each].console("systemd-run --unit=hook python3 /opt/hook.py")
    operator.type(f"kvraft init chat --add gateway {SECOND_GATEWAY}")
    operator.type("kvraft apply chat")
    operator.type("cp chat/gateway/gateway.toml without-hook.toml")
    operator.type(f"printf '{HOOK_SETTINGS}' | tee -a chat/gateway*/gateway.toml")
    operator.type('echo "whsec_$(openssl rand -base64 32)" | tee chat/gateway{,2}/hook.secret > /dev/null')
    with deployment.load() as load:
        assert send(deployment, "eve", load.users[0]) == "OK"
        with load.phase("a change of two gateways", PAUSE_MAX_S):
            operator.type("kvraft apply chat")
        assert "HOOK_REFUSED" in send(deployment, "eve", load.users[0])

        operator.type("kvraft apply chat gateway2 --uninstall")
        operator.type("rm -r chat/gateway2 chat/gateway/hook.secret")
        deployment.lose(SECOND_GATEWAY)
        operator.type("mv without-hook.toml chat/gateway/gateway.toml")
        with load.phase("a change of the only gateway"):
            operator.type("kvraft apply chat")
        assert send(deployment, "eve", load.users[0]) == "OK"
        load.stop()
        load.verify_stored()
    assert deployment.starts(*NODES) == nodes
