"""The Makefile and the two gates when a step fails or is interrupted. A shell script stands in for Python."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
LOCK = "tools/packaging/constraints.txt"
PYTHON = """#!/bin/sh
case "$*" in
    *"-m venv"*) step=venv; mkdir -p .venv/bin .venv/lib/python3/site-packages
        ln -sf ../../python .venv/bin/python ;;
    *cython*) step=cython ;;
    *"[dev]"*) step=tools ;;
    *"[test]"*) step=test-tools ;;
    *"[quickstart]"*) step=quickstart ;;
    *--editable*) step=kvraft ;;
    *--transport*) step=transport ;;
    *extensions.py*) step=extensions ;;
    *cores.py*) echo 2; exit 0 ;;
    *) exit 0 ;;
esac
case "$*" in *"-m pip"*) test -f "$PIP_CONSTRAINT" -a -f "$PIP_BUILD_CONSTRAINT" || exit 1; esac
case "$*" in *--editable*) pwd > .venv/lib/python3/site-packages/_kvraft.pth; esac
echo "step $step"
if [ "$step" = "$HANG" ]; then echo hanging > log; exec tail -f log; fi
test "$step" != "$FAIL"
"""


@pytest.fixture(autouse=True)
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    copy = tmp_path / "Zoë's projects" / "kvraft"
    (copy / LOCK).parent.mkdir(parents=True)
    for name in ("Makefile", "pyproject.toml", LOCK):
        shutil.copy(ROOT / name, copy / name)
    (copy / "python").write_text(PYTHON)
    (copy / "python").chmod(0o755)
    for name in [name for name in os.environ if name.startswith("MAKE")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("PYTHON", "./python")
    monkeypatch.chdir(copy)


def make(*arguments: str, fail: str = "") -> list[str]:
    """Returns the steps that ran, sorted."""
    variables = os.environ | {"FAIL": fail}
    ran = subprocess.run(["make", *arguments], env=variables, capture_output=True, text=True, check=False)
    assert bool(ran.returncode) == bool(fail), ran.stderr
    assert "warning" not in ran.stderr.lower()
    return sorted(line.split()[1] for line in ran.stdout.splitlines() if line.startswith("step "))


@pytest.mark.parametrize("options", [[], ["--jobs=4"]], ids=["serial", "parallel"])
@pytest.mark.parametrize(
    ("target", "packages"), [("install-demo", "kvraft"), ("quickstart", "quickstart"), ("test", "test-tools")]
)
def test_a_first_run_compiles_only_the_transport(target: str, packages: str, options: list[str]) -> None:
    assert make(*options, target) == sorted(["venv", "cython", packages, "transport"])
    assert make(*options, target) == ["transport"]


def test_install_completes_the_installation_of_the_demo() -> None:
    make("install-demo")
    assert make("install") == ["extensions", "tools"]


@pytest.mark.parametrize(
    ("first", "later"),
    [
        ("install", ["install-demo", "quickstart", "test"]),
        ("test", ["install-demo", "quickstart"]),
        ("quickstart", ["install-demo"]),
    ],
)
def test_an_installation_includes_the_smaller_ones(first: str, later: list[str]) -> None:
    make(first)
    assert {step for target in later for step in make(target)} == {"transport"}


@pytest.mark.parametrize("goals", ["lint test", "install-demo test"])
def test_parallel_goals_install_each_step_once(goals: str) -> None:
    Path("tool").write_text("#!/bin/sh\n")
    Path("tool").chmod(0o755)
    Path(".venv/bin").mkdir(parents=True)
    for name in ("ruff", "lint-imports"):
        Path(".venv/bin", name).symlink_to("../../tool")
    steps = make("--jobs=4", *goals.split())
    assert (steps.count("venv"), steps.count("cython")) == (1, 1)


def test_a_moved_checkout_gets_a_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    make("install-demo")
    monkeypatch.chdir(Path.cwd().rename(Path.cwd().with_name("moved")))
    ran = subprocess.run(["make", "demo"], capture_output=True, text=True, check=False)
    assert ran.returncode != 0
    assert "run make clean" in ran.stderr
    make("clean")
    assert "kvraft" in make("install-demo")


def test_python_finds_the_checkout_in_any_locale() -> None:
    """Python reads a .pth file in the locale's encoding, and does not start if that fails."""
    make("install-demo")
    (file,) = Path(".venv").rglob("*.pth")
    paths = [(file.parent / line).resolve() for line in file.read_text("ascii").splitlines()]
    assert paths == [Path.cwd(), Path.cwd() / "cli"]


@pytest.mark.parametrize("step", ["venv", "cython", "kvraft"])
def test_a_failed_step_runs_again(step: str) -> None:
    """Without Debian's python3-venv, `python -m venv` fails after it has created `bin/python`."""
    make("install-demo", fail=step)
    assert step in make("install-demo")


@pytest.mark.parametrize(("is_optimized", "expected"), [(True, "python3.15"), (False, "python3.11")])
def test_the_newest_optimized_interpreter_is_chosen(
    is_optimized: bool, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    refusal = "" if is_optimized else 'case "$*" in *--enable-optimizations*) exit 1; esac'
    Path("bin").mkdir()
    for name, script in {"python3.15": refusal, "python3.11": ""}.items():
        Path("bin", name).write_text(f"#!/bin/sh\n{script}\n")
        Path("bin", name).chmod(0o755)
    Path("bin/make").symlink_to(str(shutil.which("make")))
    monkeypatch.delenv("PYTHON")
    monkeypatch.setenv("PATH", "bin")
    assert f"bin/{expected} -m venv" in subprocess.getoutput("make --dry-run .venv/bin/python")


def test_a_changed_lock_is_installed() -> None:
    make("install")
    for stamp in Path(".venv").glob(".installed*"):
        os.utime(stamp, (2, 2))
    os.utime("pyproject.toml", (1, 1))
    assert make("install") == ["cython", "extensions", "tools"]


def gate(*command: str, failing: str = "", slow: str = "") -> tuple[int, dict[str, str]]:
    """Returns a gate's exit code, and the result of each make target in its table."""
    shutil.copytree(ROOT / ".ci", ".ci")
    stubs = {
        Path(".ci/tools"): "",
        Path(".ci/as-user"): 'test "$1" = make || shift; exec "$@"',
        Path("bin/make"): f'test "$1" = "{slow}" && sleep 0.3\n'
        'test "$KVRAFT_TEST_STRICT" = 1 && test "$1" != "$FAIL"',
    }
    for file, script in stubs.items():
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"#!/bin/sh\n{script}\n")
        file.chmod(0o755)
    variables = {"FAIL": failing, "PATH": f"{Path('bin').absolute()}{os.pathsep}{os.environ['PATH']}"}
    ran = subprocess.run(["bash", *command], env=variables, capture_output=True, text=True, check=False)
    return ran.returncode, dict(
        re.findall(r"(?m)^ *\d+ s  (?:.* )?make (\S+).*: (passed|FAILED)$", ran.stdout)
    )


TARGETS = {
    ".ci/run": "extensions test test-acceptance check sim",
    ".ci/release": "extensions test-release demo test test-fallback test-newest test-oldest test-client "
    "mutants test-simulated year-drill expo-drill fault-drill kube-drill systemd-drill "
    "windows-drill bench-replay bench-hub",
}


@pytest.mark.parametrize(
    ("script", "failing"), [(script, each) for script in TARGETS for each in ("", *TARGETS[script].split())]
)
def test_a_gate_runs_and_reports_every_step(script: str, failing: str) -> None:
    results = {each: "FAILED" if each == failing else "passed" for each in TARGETS[script].split()}
    assert gate(script, failing=failing) == (bool(failing), results)


@pytest.mark.parametrize(
    ("part", "targets"),
    [("main", "test"), ("acceptance", "extensions test-acceptance"), ("checks", "extensions check sim")],
)
def test_the_landing_gate_runs_a_named_part(part: str, targets: str) -> None:
    assert gate(".ci/run", part) == (0, dict.fromkeys(targets.split(), "passed"))


@pytest.mark.parametrize(("workflow", "script"), [("landing", ".ci/run"), ("release", ".ci/release")])
def test_a_workflow_has_a_job_for_every_part_of_its_gate(workflow: str, script: str) -> None:
    usage = subprocess.run(["bash", ROOT / script, "--help"], capture_output=True, text=True, check=False)
    matrix = (ROOT / f".github/workflows/{workflow}.yml").read_text().split(" part:")[1].split("runs-on")[0]
    assert re.findall(r"\w+", matrix) == usage.stderr.rpartition(":")[2].split()


def test_the_release_gate_runs_a_named_step() -> None:
    assert gate(".ci/release", "oldest") == (0, {"extensions": "passed", "test-oldest": "passed"})


@pytest.mark.parametrize("name", ["budgets", "expo", "faults"])
def test_measurements_wait_for_the_mutants(name: str) -> None:
    _, finished = gate(".ci/release", "mutants", name, slow="mutants")
    assert list(finished)[:2] == ["extensions", "mutants"]


@pytest.mark.parametrize("name", ["old", "", "newest oldest", "--help"])
def test_the_release_gate_refuses_an_unknown_step(name: str) -> None:
    assert gate(".ci/release", "oldest", name) == (2, {})


def test_ctrl_c_stops_pip() -> None:
    with subprocess.Popen(
        ["make", "install-demo"],
        env=os.environ | {"HANG": "kvraft"},
        stdout=subprocess.PIPE,
        text=True,
        process_group=0,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509 - background jobs ignore SIGINT
    ) as running:
        try:
            assert running.stdout is not None
            assert "hanging\n" in running.stdout
            os.killpg(running.pid, signal.SIGINT)
            running.communicate(timeout=60)  # returns when no process holds the pipe
        finally:
            with suppress(ProcessLookupError):
                os.killpg(running.pid, signal.SIGKILL)
    assert "kvraft" in make("install-demo")
