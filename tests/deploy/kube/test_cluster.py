"""The test cluster is isolated, and its stand-ins are as strict as what they imitate."""

from __future__ import annotations

import base64
import os
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from tests.deploy.kube import argo
from tests.deploy.kube.kubectl import apply, get, kubectl
from tests.deploy.lab.commands import eventually, run
from tests.deploy.lab.reader import Reader

PAUSE = "registry.example.org/pause:1"


def resource(kind: str, name: str, **spec: object) -> dict:
    group = "cert-manager.io/v1" if kind in ("Issuer", "Certificate") else "v1"
    return {"apiVersion": group, "kind": kind, "metadata": {"name": name}, "spec": spec}


@pytest.fixture(autouse=True)
def namespace(empty_cluster: None) -> None:
    kubectl("create", "namespace", "trial")
    kubectl("config", "set-context", "--current", "--namespace=trial")
    eventually(lambda: get("serviceaccounts"))


def test_there_is_no_route_out_and_no_writable_kernel_setting() -> None:
    assert {line.split()[0] for line in run("ip", "route").splitlines()} == {"10.96.0.0/24", "10.244.0.0/24"}
    assert all(os.statvfs(path).f_flag & os.ST_RDONLY for path in ("/sys", "/proc/sys", "/etc"))


def test_a_pod_must_be_restricted_and_s3_checks_credentials() -> None:
    with pytest.raises(AssertionError, match='violates PodSecurity "restricted'):
        kubectl("run", "open", f"--image={PAUSE}")
    put = ("curl", "-so/dev/null", "-w%{http_code}", "-XPUT", "-dx", "http://s3.example.org:9000/vault/x")
    signed = (
        *put,
        "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD",
        "--aws-sigv4",
        "aws:amz:us-east-1:s3",
        "--user",
    )
    assert [run(*put), run(*signed, "kvraft:wrong"), run(*signed, "kvraft:kvraft-secret")] == [
        "403",
        "403",
        "200",
    ]


def test_volumes_have_their_size_and_grow() -> None:
    def claim(name: str, mode: str, **spec: str) -> dict:
        size = {"requests": {"storage": "1Gi"}}
        return resource("PersistentVolumeClaim", name, accessModes=[mode], resources=size, **spec)

    def gibibytes(name: str) -> int:
        return round(int(kubectl("exec", "user", "--", "/busybox", "df", f"/{name}").split()[-5]) / 2**20)

    names = ("own", "shared", "ext4")
    container = {
        "name": "main",
        "image": PAUSE,
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in names],
    }
    apply(
        claim("own", "ReadWriteOnce"),
        claim("shared", "ReadWriteMany"),
        claim("ext4", "ReadWriteOnce", storageClassName="ext4"),
        resource(
            "Pod",
            "user",
            containers=[container],
            terminationGracePeriodSeconds=1,
            securityContext={
                "runAsNonRoot": True,
                "fsGroup": 7,
                "seccompProfile": {"type": "RuntimeDefault"},
            },
            volumes=[{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names],
        ),
    )
    kubectl("wait", "--for=condition=Ready", "pod/user", "--timeout=2m")
    kubectl("exec", "user", "--", "/busybox", "touch", *(f"/{name}/file" for name in names))
    assert list(map(gibibytes, names)) == [1, 1, 1]
    kubectl("patch", "pvc", "own", "--patch", '{"spec": {"resources": {"requests": {"storage": "3Gi"}}}}')
    eventually(lambda: get("pvc/own")["status"]["capacity"] == {"storage": "3Gi"}, 60)
    assert list(map(gibibytes, names)) == [3, 1, 1]
    kubectl("delete", "pods,pvc", "--all")
    eventually(lambda: not get("pv"), 60)


def test_a_certificate_needs_its_issuer_and_leaves_its_secret() -> None:
    def issued() -> x509.Certificate:
        return x509.load_pem_x509_certificate(base64.b64decode(get("secret/leaf")["data"]["tls.crt"]))

    leaf = {"secretName": "leaf", "issuerRef": {"name": "ca"}, "usages": ["client auth"]}
    for wrong, error in (
        ({"commonName": "x" * 65}, "64"),
        ({"commonName": "x", "isCa": True}, "unknown field"),
    ):
        with pytest.raises(AssertionError, match=error):
            apply(resource("Certificate", "leaf", **leaf, **wrong))
    apply(
        resource("Certificate", "leaf", commonName="one", **leaf),
        resource("Issuer", "ca", ca={"secretName": "ca"}),
    )
    kubectl("wait", "--for=condition=Ready=False", "certificate/leaf", "issuer/ca")
    assert get("secrets") == []

    root = resource(
        "Certificate", "ca", isCA=True, commonName="ca", secretName="ca", issuerRef={"name": "root"}
    )
    apply(root, resource("Issuer", "root", selfSigned={}))
    first = eventually(issued, 60)
    first.verify_directly_issued_by(
        x509.load_pem_x509_certificate(base64.b64decode(get("secret/leaf")["data"]["ca.crt"]))
    )
    kubectl("delete", "secret/leaf")
    assert eventually(issued, 60) != first
    apply(resource("Certificate", "leaf", commonName="two", **leaf))
    eventually(lambda: issued().subject.rfc4514_string() == "CN=two", 60)
    kubectl("delete", "certificate/leaf")
    assert issued().subject.rfc4514_string() == "CN=two"


def test_a_sync_prunes_what_only_helm_would_keep(tmp_path: Path) -> None:
    annotations = {
        "helm": {"helm.sh/resource-policy": "keep"},
        "argo": {"argocd.argoproj.io/sync-options": "Prune=false"},
        "test": {"helm.sh/hook": "test"},
        "stays": {},
    }
    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: trial, version: 1.0.0}")
    for name, each in annotations.items():
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "annotations": each}}
        (tmp_path / "templates" / f"{name}.yaml").write_text(yaml.safe_dump(secret))
    assert argo.sync("trial", tmp_path, "trial") == []
    for name in ("helm", "argo"):
        (tmp_path / "templates" / f"{name}.yaml").unlink()
    assert argo.sync("trial", tmp_path, "trial") == ["Secret/helm"]
    eventually(lambda: [each["metadata"]["name"] for each in get("secrets")] == ["argo", "stays"], 60)


PAGE = """\
## Works

```yaml
# values.yaml
a: 1
```

```console
$ name=values.yaml
$ cat $name deploy/helm/kvraft/Chart.yaml
# values.yaml a: 1 ... name: kvraft ...
$ false    # exit code 1
```

## Fails

```sh
false | cat
true
```

```console
$ echo one
two
```
"""


def test_the_reader_checks_exit_codes_and_output(
    reader: Reader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.docs.blocks.ROOT", tmp_path)
    (page := tmp_path / "page.md").write_text(PAGE)
    reader.follow(page, "Works")
    with pytest.raises(AssertionError, match=r"(?s)page\.md:18: .*exit code 1"):
        reader.follow(page, "Fails", 0)
    with pytest.raises(AssertionError, match="instead of"):
        reader.follow(page, "Fails", 1)
    assert reader.skipped(page) == ["page.md:18", "page.md:23"]
