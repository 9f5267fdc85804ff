"""Prepares the chart's containers to run on this machine: their volumes are directories, and their addresses
are on loopback. A volume or variable that neither the chart nor the user supplies is an error."""

from __future__ import annotations

import base64
import json
import re
import secrets
import sys
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from kvraft.local.ports import free_ports
from kvraft.tls.authority import Authorities
from kvraft.tls.private_keys import new_key, pem_of
from tests.deploy.rendering import CHART, Objects


@dataclass(frozen=True)
class Container:
    """`arguments` follow `kvraft`, unless there is a `command`."""

    command: list[str]
    arguments: list[str]
    environment: dict[str, str]
    root: Path

    @property
    def words(self) -> list[str]:
        command = self.command or ["python", "-m", "kvraft"]
        return [sys.executable if command[0] == "python" else command[0], *command[1:], *self.arguments]


@cache
def script(name: str) -> dict[str, Any]:
    """Returns the functions of one of the chart's scripts."""
    api, source = ((CHART / "scripts" / each).read_text() for each in ("api.py", name))
    names = {"__name__": __name__}
    exec(re.sub(r"(?m)^from \.api import .*$", lambda _: api, source), names)
    return names


def _project(path: Path, text: str) -> None:
    """Replaces a file atomically and only if it changes, as the kubelet does: its pod may be reading it."""
    if path.exists() and path.read_text() == text:
        return
    draft = path.with_name(f"..{path.name}")
    draft.touch(0o600)
    draft.write_text(text)
    draft.replace(path)


class Release:
    """Keeps the claims, Secrets and addresses, while `objects` can be replaced like in an upgrade."""

    def __init__(self, objects: Objects, directory: Path) -> None:
        self.objects, self.directory = objects, directory
        self._authorities = Authorities.create(directory / "certificates", "chat")
        self._addresses: dict[str, str] = {}
        self._secrets: dict[str, dict[str, str]] = {
            "s3": {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"},
            "push-keys": {"vapid.pem": pem_of(new_key()).decode()},
            "hook": {"secret": f"whsec_{base64.b64encode(secrets.token_bytes(32)).decode()}"},
            "token": {"token": "kvraft_token"},
            "own-backup-key": {"key": secrets.token_hex(32)},
        }
        """Those that the user creates, and then those of cert-manager and the setup Job."""

    def address(self, name: str) -> str:
        """Returns the local address for HOST:PORT."""
        while name not in self._addresses:
            if (address := f"127.0.0.1:{free_ports(1)[0]}") not in self._addresses.values():
                self._addresses[name] = address
        return self._addresses[name]

    def find(self, prefix: str) -> Any:
        """Returns the one object whose KIND/NAME is this, with any digest."""
        (found,) = (
            each for name, each in self.objects.items() if re.fullmatch(rf"{prefix}(-[0-9a-f]{{5}})?", name)
        )
        return found

    def secret(self, name: str) -> dict[str, str]:
        if found := self.objects.get(f"Secret/{name}"):
            return found.get("stringData") or found["data"]
        if name not in self._secrets:
            self._secrets[name] = self._generated(name)
        return self._secrets[name]

    def _generated(self, name: str) -> dict[str, str]:
        for each in self.objects.values():
            if each["kind"] == "Certificate" and each["spec"]["secretName"] == name:
                return self._certificate(each["spec"])
        (container,) = self.find("Job/chat-setup")["spec"]["template"]["spec"]["containers"]
        settings = json.loads(container["env"][0]["value"])
        purposes = {each["metadata"]["name"]: each["purpose"] for each in settings["keys"]}
        key = "backup" if name in settings["requiredKeys"] else purposes[name]
        return script("setup.py")["signing_key"]() if key == "signing" else {"key": secrets.token_hex(32)}

    def _certificate(self, spec: dict[str, Any]) -> dict[str, str]:
        if spec.get("isCA"):
            port = "peer" if spec["secretName"].endswith("-peers-ca") else "client"
            return {"ca.crt": (self.directory / "certificates" / f"{port}-ca.pem").read_text()}
        if "commonName" in spec:
            caller = self._authorities.certify_caller(spec["commonName"])
            files = caller.cert_file, caller.key_file, caller.ca_file
        else:
            node = self._authorities.certify_node(1, ["127.0.0.1"])
            own, ca = ("peer", "peer-ca") if "client auth" in spec["usages"] else ("server", "client-ca")
            files = node / f"{own}.pem", node / f"{own}-key.pem", node / f"{ca}.pem"
        return dict(zip(("tls.crt", "tls.key", "ca.crt"), map(Path.read_text, files), strict=True))

    def _files(self, source: dict[str, Any]) -> dict[str, str]:
        if "projected" in source:
            return {
                key: text
                for each in source["projected"]["sources"]
                for key, text in self._files(each).items()
            }
        if found := source.get("secret"):
            files = self.secret(found.get("secretName") or found["name"])
        elif (found := source.get("configMap")) and found["name"] == "private-ca":
            files = {"bundle.pem": self.secret("chat-clients-tls")["ca.crt"]}
        elif found:
            files = self.objects[f"ConfigMap/{found['name']}"]["data"]
        else:
            return {}
        return {each["path"]: files[each["key"]] for each in found["items"]} if "items" in found else files

    def container(self, name: str, ordinal: int = 0) -> Container:
        """Writes the volumes of an object's first container. A StatefulSet needs the pod's ordinal."""
        workload = self.find(name)
        pod = workload["spec"].get("template", workload)["spec"]
        own = workload["metadata"]["name"] + (f"-{ordinal}" if ordinal else "")
        container, root = pod["containers"][0], self.directory / own
        volumes = {"data": {"persistentVolumeClaim": {"claimName": f"data-{own}"}}}
        volumes |= {each["name"]: each for each in pod.get("volumes", ())}
        paths, sources = {}, {}
        for mount in container.get("volumeMounts", ()):
            source, path = volumes[mount["name"]], mount["mountPath"]
            claim = source.get("persistentVolumeClaim", {}).get("claimName")
            paths[path] = self.directory / claim if claim else root / path[1:]
            sources[paths[path]] = source
        host = f"{own}.{workload['spec'].get('serviceName')}.messages.svc"

        def local(text: str) -> str:
            text = text.replace("pod-$(POD)", f"pod-{ordinal}")
            text = re.sub(r"(0\.0\.0\.0|\[::\]):(\d+)", lambda each: self.address(f"{host}:{each[2]}"), text)
            text = re.sub(r"[\w.-]+\.svc:\d+", lambda each: self.address(each[0]), text)
            text = text.replace(
                "chat-gateway.messages.svc", self.address("chat-gateway.None.messages.svc:8080")
            )
            pattern = "|".join(map(re.escape, paths)) or "$^"
            return re.sub(rf"(?<![\w/.-])({pattern})\b", lambda each: str(paths[each[0]]), text)

        root.mkdir(exist_ok=True)
        for directory, source in sources.items():
            directory.mkdir(parents=True, exist_ok=True)
            for file, text in self._files(source).items():
                _project(directory / file, local(text) if file.endswith(".toml") else text)
        environment = {"KVRAFT_DATA_DIR": str(paths["/data"])} if "/data" in paths else {}
        for each in container.get("envFrom", ()):
            environment |= self.secret(each["secretRef"]["name"])
        for each in container.get("env", ()):
            reference = each.get("valueFrom", {}).get("secretKeyRef")
            value = (
                self.secret(reference["name"])[reference["key"]]
                if reference
                else local(each.get("value", ""))
            )
            environment[each["name"]] = value.replace("$$", "$")
        command = [each.replace("$$", "$") for each in container.get("command", ())]
        return Container(command, list(map(local, container.get("args", ()))), environment, root)
