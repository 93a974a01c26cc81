#!/usr/bin/env python3
"""Adopts the Terraform module in the repository of a cluster with a single control-plane node. The live test case `convert-terraform` runs this
script, and creates hosts with the addresses that it reports, in place of the repository's machines. Terraform, the provider and the guide's
commands are real. AWS is the mock server of against_moto.py.

    adopted.py --look       checks whether this machine has the required tools; if not, prints the reason and exits with 77
    adopted.py SUBNET       runs the steps below with addresses in this /24 network

The script prints a line of JSON after each step, starts the next step when it reads a line, and ends when its input ends. All other output goes to
stderr.

1. Applies the original repository: {"master": ADDRESS, "worker": ADDRESS}
2. Adopts the module, as the guide shows it: {"cluster": the output that Quorate reads, "directory", "terraform", "environment", "aws": mock's port}
3. Reports what Terraform and AWS show later: {"targets": registered instances, "changes": what a plan would change}

In each line, "failed" lists the checks that failed.
"""

import ipaddress
import json
import os
import pathlib
import shutil
import signal
import sys
import tempfile

import against_moto
from rig import CHECKS, DEBIAN, OLD_DEBIAN, SKIPPED, Failed, Folder, Missing, Run, Stopped, Tools, end_all

EXAMPLE = "adopt-single-master"


def settle(run, subnet):
    """Moves the original and the new version of the repository to the hosts' network. The subnet of each zone gets a quarter of it."""
    quarters = [str(each) for each in subnet.subnets(new_prefix=26)]
    places = {"10.30.0.0/16": str(subnet), "10.30.1.0/24": quarters[0], "10.30.2.0/24": quarters[1], "10.30.3.0/24": quarters[2]}
    seen = set()
    for file in (run.directory / "terraform/examples" / EXAMPLE).rglob("*.tf"):
        text = file.read_text()
        for was, place in places.items():
            seen |= {was} if was in text else set()
            text = text.replace(was, place)
        file.write_text(text)
    if seen != set(places):
        raise Failed(f"the repository's networks are not {sorted(places)}")


def told(step, **found):
    step.write(json.dumps({**found, "failed": CHECKS.failed}) + "\n")
    step.flush()
    if not sys.stdin.readline():
        raise Stopped("nobody goes on")


def steps(run, subnet, step):
    settle(run, subnet)
    before = run.folder(f"examples/{EXAMPLE}/before", ami_id=OLD_DEBIAN)
    before.apply()
    old = before.resources()
    told(step, **{name: old[f"aws_instance.k8s_{name}"]["private_ip"] for name in ("master", "worker")})

    folder = Folder(run.tools, run.moto, run.example, f"examples/{EXAMPLE}", {"old_ami_id": OLD_DEBIAN, "ami_id": DEBIAN, "protection": True}, init=False)
    folder.given()
    shutil.copy(before.path / "terraform.tfstate", folder.path / "terraform.tfstate")
    against_moto.shown(run, folder, "guide-adopt")
    cluster = folder.outputs()["quorate_cluster"]
    # Without the variables for programs, home and temporary files, because Quorate has its own.
    environment = {name: value for name, value in folder.environment.items() if name.startswith(("AWS_", "TF_", "CHECKPOINT_"))}
    told(step, cluster=cluster, directory=str(folder.path), terraform=run.tools.terraform, environment=environment, aws=run.moto.port)

    changes, _ = folder.plan()
    targets = run.targets(cluster["endpoint"]["balancer"])
    told(step, targets=targets, changes={address: each["change"]["actions"] for address, each in changes.items()})


def main():
    root = pathlib.Path(tempfile.mkdtemp(prefix="quorate-adopted-"))
    # The original stdout is only for the results of the steps. The checks print to stdout, which becomes stderr here.
    step = os.fdopen(os.dup(sys.stdout.fileno()), "w")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())

    def stopped(number, _):
        raise Stopped(f"stopped by {signal.Signals(number).name}")

    for each in (signal.SIGINT, signal.SIGTERM):
        signal.signal(each, stopped)
    run = None
    try:
        tools = Tools(root)
        if sys.argv[1:] == ["--look"]:
            return 0
        subnet = ipaddress.ip_network(sys.argv[1])
        run = Run(tools, EXAMPLE, root)
        steps(run, subnet, step)
        return 0
    except Missing as missing:
        print(f"SKIPPED: {missing}", flush=True)
        return SKIPPED
    except Stopped as why:
        print(why, flush=True)
        return 0
    except Failed as failure:
        print(f"{failure}{run.moto.fault() if run else ''}", flush=True)
        return 1
    finally:
        for each in (signal.SIGINT, signal.SIGTERM):
            signal.signal(each, signal.SIG_IGN)
        end_all()
        shutil.rmtree(root, ignore_errors=True)


if __name__ == "__main__":
    sys.exit(main())
