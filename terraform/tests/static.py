#!/usr/bin/env python3
"""Checks the modules and examples without AWS: format, tables in the READMEs, `validate`, the modules' own tests with a mocked provider, and
checkov.

    static.py [--quick | --modules]

`--quick` only checks the format and the tables, which takes seconds and needs no provider. `--modules` skips the tables and checkov, whose results
are the same for `terraform` and `tofu`. The format check requires `terraform` or `tofu`; `validate` and the modules' tests also require a
directory with the AWS provider, like against_moto.py. The last check requires `checkov`. The script prints what is missing and counts it as
skipped. Exit codes: 0 if all checks that could run passed, 1 if one failed, 77 if nothing could be tested.
"""

import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

import rig

TERRAFORM = rig.TERRAFORM

# The configuration that users have before an adoption, and what the edits make of it: all of that example except the generated file.
USERS_FILES = r"adopt-single-master/(?!quorate\.tf$)"


class Static:
    def __init__(self):
        self.passed, self.failed, self.skipped = 0, 0, 0

    def run(self, what, command, **options):
        """Runs a command as one check. Prints its output only if it fails."""
        done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **options)
        if done.returncode == 0:
            print(f"ok: {what}", flush=True)
            self.passed += 1
        else:
            print(f"FAILED: {what}\n{done.stdout[-8000:]}", flush=True)
            self.failed += 1
        return done

    def skip(self, what):
        print(f"SKIPPED: {what}", flush=True)
        self.skipped += 1


def configurations():
    """All directories with a Terraform configuration."""
    return sorted({path.parent for path in TERRAFORM.rglob("*.tf") if ".terraform" not in path.parts})


def with_provider(static, terraform, plugins, root):
    """Runs the checks that need the provider, in a copy, so that they leave no files in the tree."""
    copy = root / "terraform"
    shutil.copytree(TERRAFORM, copy, ignore=shutil.ignore_patterns(".terraform*", "*.tfstate*", "__pycache__"))
    (root / "terraformrc").touch()
    environment = {"PATH": os.environ["PATH"], "HOME": str(root), "TF_CLI_CONFIG_FILE": str(root / "terraformrc"), "CHECKPOINT_DISABLE": "1", "TF_IN_AUTOMATION": "1"}
    for folder in configurations():
        name = folder.relative_to(TERRAFORM)
        options = {"cwd": copy / name, "env": environment}
        if static.run(f"init {name}", [terraform, "init", "-no-color", "-backend=false", f"-plugin-dir={plugins}"], **options).returncode != 0:
            continue
        static.run(f"validate {name}", [terraform, "validate", "-no-color"], **options)
        if (folder / "tests").is_dir():
            done = static.run(f"tests of {name}", [terraform, "test", "-no-color"], **options)
            counts = re.search(r"(\d+) passed, \d+ failed(, \d+ skipped)?", done.stdout)
            if done.returncode == 0 and (not counts or int(counts[1]) == 0 or counts[2]):
                # If Terraform is interrupted, it skips the remaining tests and reports success.
                print(f"FAILED: not every test of {name} ran\n{done.stdout[-2000:]}", flush=True)
                static.failed += 1
            elif done.returncode == 0:
                # `run` has already counted the command as one check.
                static.passed += int(counts[1]) - 1


def checkov(static):
    found = shutil.which(os.environ.get("QUORATE_CHECKOV_BIN", "checkov"))
    if not found:
        static.skip("checkov: not on the PATH; `pip install checkov==3.4.20` brings it")
        return
    command = [found, "--directory", str(TERRAFORM / "examples"), "--framework", "terraform", "--compact", "--skip-download", "--skip-path", USERS_FILES, "--output", "json"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    try:
        report = json.loads(done.stdout)
        summary, results = report["summary"], report["results"]
    except (ValueError, KeyError, TypeError):
        print(f"FAILED: checkov gave no report\n{done.stdout[-2000:]}{done.stderr[-2000:]}", flush=True)
        static.failed += 1
        return
    for each in results["failed_checks"]:
        print(f"    {each['check_id']} {each['resource']} in {each['file_path']}: {each['check_name']}", flush=True)
    for each in results["skipped_checks"]:
        if len(each["check_result"].get("suppress_comment") or "") < 20:
            print(f"    {each['check_id']} {each['resource']} in {each['file_path']} is suppressed without a reason", flush=True)
            summary["failed"] += 1
    # checkov checks the modules through the examples. If it does not follow them, it only finds a handful of resources.
    holds = summary["failed"] == 0 and summary["parsing_errors"] == 0 and summary["passed"] > 100
    print(f"{'ok' if holds else 'FAILED'}: checkov {summary['checkov_version']}: {summary['passed']} passed, {summary['failed']} failed, {summary['skipped']} suppressed with a reason, {summary['parsing_errors']} not understood", flush=True)
    static.passed += holds
    static.failed += not holds


def main():
    quick, modules = sys.argv[1:] == ["--quick"], sys.argv[1:] == ["--modules"]
    if sys.argv[1:] and not quick and not modules:
        sys.exit(__doc__)
    static = Static()
    if not modules:
        static.run("tables of the READMEs are fresh", [sys.executable, str(TERRAFORM / "tests/tables.py"), "--check"])
    try:
        terraform = rig.terraform_binary()
        static.run("format", [terraform, "fmt", "-check", "-diff", "-recursive", str(TERRAFORM)], env={**os.environ, "TF_CLI_CONFIG_FILE": os.devnull, "CHECKPOINT_DISABLE": "1"})
        if not quick:
            with tempfile.TemporaryDirectory(prefix="quorate-static-") as root:
                plugins = rig.plugins_for(terraform, pathlib.Path(root) / "plugins")
                with_provider(static, terraform, plugins, pathlib.Path(root))
    except rig.Missing as missing:
        static.skip(f"Terraform modules: {missing}")
    if not quick and not modules:
        checkov(static)
    print(f"{static.passed} passed, {static.failed} failed, {static.skipped} skipped", flush=True)
    return 1 if static.failed else 0 if static.passed > 1 else rig.SKIPPED


if __name__ == "__main__":
    sys.exit(main())
