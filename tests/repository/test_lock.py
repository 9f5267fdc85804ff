"""The lock decides the version of every Python package that development and CI install."""

from __future__ import annotations

import os
import subprocess
import sys
import tomllib
from contextlib import suppress
from importlib import metadata
from itertools import chain, product

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.requirements import LOCK, ROOT

PINS = [Requirement(line) for line in LOCK.read_text().splitlines() if not line.startswith("#")]
PLATFORMS = ("x86_64-apple-darwin", "aarch64-apple-darwin", "x86_64-manylinux_2_28", "aarch64-manylinux_2_28")


def applies(requirement: Requirement, extras=()) -> bool:
    marker = requirement.marker
    return marker is None or any(marker.evaluate({"extra": extra}) for extra in ("", *extras))


def unlocked(lines) -> list[str]:
    """Returns the requirements, direct or of installed packages, that no pin satisfies."""
    versions = {pin.name: next(iter(pin.specifier)).version for pin in PINS if applies(pin)}
    wanted = [each for each in map(Requirement, lines) if applies(each) and each.name != "kvraft"]
    missing = []
    for requirement in wanted:  # grows with the indirect ones
        version = versions.get(canonicalize_name(requirement.name))
        if version is None or not requirement.specifier.contains(version, prereleases=True):
            missing.append(str(requirement))
        with suppress(metadata.PackageNotFoundError):
            if metadata.version(requirement.name) == version:
                needed = map(Requirement, metadata.requires(requirement.name) or ())
                wanted += [
                    each for each in needed if applies(each, requirement.extras) and each not in wanted
                ]
    return missing


def test_the_lock_satisfies_every_dependency() -> None:
    file = tomllib.loads((ROOT / "pyproject.toml").read_text())
    declared = chain(
        file["build-system"]["requires"],
        file["project"]["dependencies"],
        *file["project"]["optional-dependencies"].values(),
        *file["dependency-groups"].values(),
    )
    assert unlocked(declared) == [], "run `make lock`"


def test_a_new_dependency_and_a_raised_floor_are_detected() -> None:
    assert unlocked(["left-pad", "click>=999"]) == ["left-pad", "click>=999"]


def test_the_lock_has_exact_versions_and_names_no_registry() -> None:
    assert {tuple(each.operator for each in pin.specifier) for pin in PINS} == {("==",)}
    assert "://" not in LOCK.read_text()


@pytest.mark.acceptance
@pytest.mark.parametrize(
    ("platform", "python"),
    [
        pytest.param(platform, python, marks=() if rank == 0 else pytest.mark.release)
        for rank, (platform, python) in enumerate(product(PLATFORMS, ("3.15", "3.11")))
    ],
)
def test_the_lock_installs_without_a_compiler(platform: str, python: str) -> None:
    """http-ece has only a source archive, but is pure Python."""
    command = [
        *(sys.executable, "-m", "uv", "pip", "compile", "pyproject.toml", "--extra=dev"),
        *(f"--constraints={LOCK.relative_to(ROOT)}", "--only-binary=:all:", "--no-binary=http-ece"),
        *(f"--python-platform={platform}", f"--python-version={python}"),
    ]
    variables = os.environ | {"MACOSX_DEPLOYMENT_TARGET": "13.0"}
    ran = subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr
