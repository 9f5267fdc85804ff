"""A new project depends on each library's release package, installed as the library's README says."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvraft.client import SyncClient
from kvraft.testing import LocalCluster
from tests.docs.blocks import ROOT, blocks_of

GO = """package main

import (
	"context"

	"kvraft.dev/go/kvraft"
	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

func main() {
	if err := run(context.Background()); err != nil {
		panic(err)
	}
}

func run(ctx context.Context) error {
SAMPLE
_ = written
return err
}
"""
POM = """<project>
<modelVersion>4.0.0</modelVersion>
<groupId>org.example</groupId><artifactId>app</artifactId><version>1</version>
SAMPLE
</project>
"""
JAVA = """public class App {
    public static void main(String[] endpoints) {
        var builder = dev.kvraft.Client.builder(endpoints).timeout(java.time.Duration.ofMinutes(2));
        try (var client = builder.build()) {
            client.sessions().registerDevice(device -> device.setUserId("bob").setDeviceId("phone")).join();
        }
    }
}
"""


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalCluster]:
    with LocalCluster(1) as running:
        monkeypatch.chdir(tmp_path)
        yield running


def run(*command: str | Path) -> str:
    ran = subprocess.run(command, capture_output=True, text=True, timeout=1800, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


def sample(library: str, language: str, endpoint: str = "") -> str:
    (block,) = (
        each for each in blocks_of(ROOT / "clients" / library / "README.md") if each.language == language
    )
    return re.sub(r'"127\.0\.0\.1:7001".*:7005"', f'"{endpoint}"', block.code)


def install(library: str) -> None:
    run(sys.executable, ROOT / "tools" / "packaging" / "libraries.py", ".", library)
    run("sh", "-ec", sample(library, "sh"))


@pytest.mark.nightly(covered_by="clients/test_sources.py::test_a_library_passes_its_own_checks")
@pytest.mark.needs("go", "tar")
def test_go_package_installs_and_runs_its_sample(cluster: LocalCluster) -> None:
    run("go", "mod", "init", "example.org/app")
    Path("main.go").write_text(GO.replace("SAMPLE", sample("go", "go", cluster.endpoints)))
    install("go")
    run("go", "run", ".")
    with SyncClient(cluster.endpoints) as client:
        assert client.kv.get(b"greeting").kv.value == b"hello"


@pytest.mark.nightly(covered_by="clients/test_sources.py::test_a_library_passes_its_own_checks")
@pytest.mark.needs("java", "tar")
def test_java_package_installs_and_runs_its_sample(cluster: LocalCluster) -> None:
    install("java")
    Path("pom.xml").write_text(POM.replace("SAMPLE", sample("java", "xml")))
    Path("App.java").write_text(JAVA)
    # In a shared local repository, an earlier build of the same version would be found first.
    copy = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
    run("mvn", "--batch-mode", "--quiet", "--strict-checksums", "-Dmaven.repo.local=repository", copy)
    run("java", "-cp", "target/dependency/*", "App.java", cluster.endpoints)
    with SyncClient(cluster.endpoints) as client:
        assert [each.device_id for each in client.sessions.list_devices("bob").devices] == ["phone"]


@pytest.mark.nightly(covered_by="clients/test_sources.py::test_a_library_passes_its_own_checks")
@pytest.mark.needs("node")
def test_typescript_package_installs_and_runs_its_sample(cluster: LocalCluster) -> None:
    run("npm", "init", "--yes")
    install("ts")
    Path("hello.mjs").write_text(sample("ts", "js", cluster.endpoints))
    assert run("node", "hello.mjs") == "hello, Bob\n"
