"""python -m tests.deploy.vulnerabilities    checks the installed packages for known vulnerabilities

pip-audit itself succeeds even if its service knows none of the packages, as happens behind a package mirror.
"""

from __future__ import annotations

import json
import subprocess
import sys

from tests.support.nightly import SKIPPED


def judge(report: str) -> int:
    """Prints the findings of pip-audit's JSON report, and returns the exit code."""
    packages = [each for each in json.loads(report)["dependencies"] if each["name"] != "kvraft"]
    unchecked = [each["name"] for each in packages if "skip_reason" in each]
    if len(unchecked) == len(packages):
        print(f"SKIPPED: pip-audit could check none of the {len(packages)} packages")
        return SKIPPED
    if unchecked:
        print(f"SKIPPED {len(unchecked)} of {len(packages)} packages: {', '.join(unchecked)}")
    findings = [(package, each) for package in packages for each in package.get("vulns", [])]
    for package, each in findings:
        fixes = ", ".join(each["fix_versions"]) or "no version"
        print(f"{package['name']} {package['version']}: {each['id']}, fixed in {fixes}")
    return 1 if findings else 0


def main() -> int:
    command = [sys.executable, "-m", "pip_audit", "--skip-editable", "--format=json"]
    report = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout
    return judge(report) if report.strip() else 1


if __name__ == "__main__":
    sys.exit(main())
