"""What the scripts in this directory share: Terraform and its provider, a moto server, configurations that only reach that server, and counted
checks. Start at `Run`.
"""

import contextlib
import glob
import http.client
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
import urllib.parse
import xml.etree.ElementTree

TERRAFORM = pathlib.Path(__file__).resolve().parent.parent
REGION = "eu-central-1"
OLD_DEBIAN = "ami-0d11d11d11d11d11d"
DEBIAN = "ami-0d12d12d12d12d12d"
UBUNTU = "ami-0b24b24b24b24b24b"

# For machines that nobody logs in to. Its private key does not exist.
PUBLIC_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIORCVrT4R+hBbXv+MYhTRdynlqdCOv2R3uLyUToEEizq operator"

# Time limit of a command. The slowest one, an apply that waits for its load balancer, takes two minutes on two busy processors.
COMMAND_SECONDS_MAX = 900
MOTO_SECONDS_MAX = 60

SKIPPED = 77


class Missing(Exception):
    """This machine lacks something that the tests need."""


class Failed(Exception):
    """The example cannot continue."""


class Stopped(Exception):
    """A signal, or the end of the input, stopped the script."""


class Checks:
    """Prints and counts the results of checks. Several threads can use it."""

    def __init__(self):
        self.passed = 0
        self.failed = []
        self.lock = threading.Lock()

    def say(self, example, text):
        with self.lock:
            print(f"{example}: {text}", flush=True)

    def that(self, example, holds, what, seen=""):
        with self.lock:
            if holds:
                self.passed += 1
                print(f"{example}: ok: {what}", flush=True)
            else:
                self.failed.append(f"{example}: {what}")
                print(f"{example}: FAILED: {what}\n    seen: {seen}", flush=True)


CHECKS = Checks()


# Tools on this machine


def terraform_binary():
    named = os.environ.get("QUORATE_TERRAFORM_BIN")
    for name in [named] if named else ["terraform", "tofu"]:
        found = shutil.which(name)
        if found:
            return found
    raise Missing(f"{named or '`terraform` and `tofu`'} not found on the PATH")


def plugin_directory():
    """Finds a provider mirror with hashicorp/aws: in TF_PLUGIN_DIR, or where packages and images usually install one."""
    named = os.environ.get("TF_PLUGIN_DIR")
    places = [named] if named else [
        os.path.expanduser("~/.terraform.d/plugins"),
        "/usr/local/share/terraform/plugins",
        "/usr/share/terraform/plugins",
        *sorted(glob.glob("/opt/*")),
    ]
    for place in places:
        # Below the mirror: HOST/hashicorp/aws/VERSION/PLATFORM.
        if glob.glob(os.path.join(place, "*", "hashicorp", "aws", "*", "*")):
            return place
    raise Missing(f"no AWS provider in {', '.join(places)}; TF_PLUGIN_DIR names a directory with one, as `terraform providers mirror` makes it")


def plugins_for(terraform, directory, plugins=None):
    """Finds the provider for a program, or uses the one in `plugins`. OpenTofu searches for the same provider under the name of its own registry,
    so it gets a directory of links."""
    plugins = plugins or plugin_directory()
    version = subprocess.run([terraform, "version"], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, check=False)
    if not version.stdout.startswith("OpenTofu"):
        return plugins
    for platform in glob.glob(os.path.join(plugins, "*", "hashicorp", "aws", "*", "*")):
        *_, number, name = pathlib.Path(platform).parts
        place = directory / "registry.opentofu.org/hashicorp/aws" / number
        place.mkdir(parents=True, exist_ok=True)
        if not (place / name).is_symlink():
            (place / name).symlink_to(platform)
    return str(directory)


def moto_interpreter():
    """Finds a Python interpreter with moto: the one in QUORATE_MOTO_PYTHON, otherwise this one or that of `moto_server` on the PATH."""
    named = os.environ.get("QUORATE_MOTO_PYTHON")
    candidates = [named] if named else [sys.executable]
    if not named and (server := shutil.which("moto_server")):
        with open(server, "rb") as file:
            first = file.readline().decode(errors="replace").strip()
        candidates += [first[2:]] if first.startswith("#!") and " " not in first else []
    for candidate in candidates:
        with contextlib.suppress(OSError):
            if subprocess.run([candidate, "-c", "import moto.server"], stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL).returncode == 0:
                return candidate
    raise Missing(f"no Python with moto's server (looked at {', '.join(candidates)}); `pip install 'moto[ec2,elbv2,iam,route53,server]==5.2.7'` brings it")


class Tools:
    def __init__(self, root):
        self.terraform = terraform_binary()
        self.plugins = plugins_for(self.terraform, root / "plugins")
        self.moto = moto_interpreter()
        self.quorate = os.environ.get("QUORATE_BINARY")
        old_plugins = os.environ.get("QUORATE_OLD_PLUGIN_DIR")
        self.old_plugins = old_plugins and plugins_for(self.terraform, root / "old-plugins", old_plugins)
        self.last_release = os.environ.get("QUORATE_LAST_RELEASE")


# Processes


RUNNING = set()
RUNNING_LOCK = threading.Lock()


def start(command, **options):
    """Starts a process in its own process group, so that `end` also ends its child processes."""
    with RUNNING_LOCK:
        process = subprocess.Popen(command, **{"start_new_session": True, "stdin": subprocess.DEVNULL, **options})
        RUNNING.add(process)
    return process


def end(process):
    for number in (signal.SIGTERM, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, number)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(timeout=10)
            break
    # Its child processes may run slightly longer.
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    with RUNNING_LOCK:
        RUNNING.discard(process)


def end_all():
    with RUNNING_LOCK:
        left = list(RUNNING)
    for process in left:
        end(process)


class Moto:
    """A moto server. Each example has its own, so that examples do not affect each other."""

    def __init__(self, interpreter, directory):
        self.directory = directory
        images = directory / "images.json"
        images.write_text(json.dumps([
            image(OLD_DEBIAN, "debian-11-amd64-20250101-1"),
            image(DEBIAN, "debian-12-amd64-20260101-1"),
            image(UBUNTU, "ubuntu/images/hvm-ssd-gp3/ubuntu-noble-24.04-amd64-server-20260101", owner="099720109477", root_device="/dev/sda1"),
        ]))
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            self.port = free.getsockname()[1]
        self.log = open(directory / "moto.log", "wb")
        self.process = start(
            [interpreter, str(TERRAFORM / "tests/moto_mended.py"), "-H", "127.0.0.1", "-p", str(self.port)],
            stdout=self.log,
            stderr=self.log,
            env={
                **os.environ,
                "MOTO_AMIS_PATH": str(images),
                "MOTO_ENABLE_AMI_VALIDATION": "true",
                "MOTO_ENABLE_KEYPAIR_VALIDATION": "true",
                "MOTO_EC2_ENABLE_INSTANCE_TYPE_VALIDATION": "true",
            },
        )
        deadline = time.monotonic() + MOTO_SECONDS_MAX
        while True:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port), timeout=1):
                return
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise Failed(f"moto does not answer: {(directory / 'moto.log').read_text()[-2000:]}")
            time.sleep(0.1)

    def fault(self):
        """The last traceback in moto's log, if there is one."""
        _, found, last = (self.directory / "moto.log").read_text(errors="replace").rpartition("Traceback")
        return f"\nmoto: {found}{last[:3000]}" if found else ""

    def close(self):
        end(self.process)
        self.log.close()

    def ask(self, service, version, action, **parameters):
        """Calls the query API. Returns the HTTP status and the XML response without namespaces. moto reads the scope of the credential, but does
        not check the signature."""
        body = urllib.parse.urlencode({"Action": action, "Version": version, **parameters})
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        connection.request("POST", "/", body, {
            "Content-Type": "application/x-www-form-urlencoded",
            "Authorization": f"AWS4-HMAC-SHA256 Credential=testing/20260101/{REGION}/{service}/aws4_request, SignedHeaders=host, Signature=0",
        })
        answer = connection.getresponse()
        root = xml.etree.ElementTree.fromstring(answer.read())
        connection.close()
        for element in root.iter():
            element.tag = element.tag.split("}")[-1]
        return answer.status, root

    def ec2(self, action, **parameters):
        return self.ask("ec2", "2016-11-15", action, **parameters)

    def elb(self, action, **parameters):
        return self.ask("elasticloadbalancing", "2015-12-01", action, **parameters)


def image(identity, name, owner="136693071363", root_device="/dev/xvda"):
    # Without a creation date: moto converts the dates in this file once for each account, and fails the second time.
    return {
        "ami_id": identity, "name": name, "description": name, "owner_id": owner, "public": True,
        "virtualization_type": "hvm", "architecture": "x86_64", "state": "available", "platform": None, "image_type": "machine",
        "hypervisor": "xen", "root_device_name": root_device, "root_device_type": "ebs", "sriov": "simple",
    }


class Folder:
    """A configuration in a copy of the tree, with its own state. It only connects to this machine's loopback address."""

    def __init__(self, tools, moto, example, path, variables=None, init=True):
        self.tools, self.moto, self.example = tools, moto, example
        self.path = moto.directory / "terraform" / path
        self.variables = dict(variables or {})
        home = moto.directory / "home"
        home.mkdir(exist_ok=True)
        (home / "terraformrc").touch()
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(home),
            "TMPDIR": str(moto.directory),
            # Do not use credentials, a profile or an endpoint of the user who runs this script.
            "AWS_ACCESS_KEY_ID": "testing",
            "AWS_SECRET_ACCESS_KEY": "testing",
            "AWS_CONFIG_FILE": "/dev/null",
            "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
            "AWS_EC2_METADATA_DISABLED": "true",
            # By default, the provider repeats requests that moto does not support 25 times, which takes minutes.
            "AWS_MAX_ATTEMPTS": "3",
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{moto.port}",
            "NO_PROXY": "127.0.0.1",
            "TF_CLI_CONFIG_FILE": str(home / "terraformrc"),
            "TF_IN_AUTOMATION": "1",
            "CHECKPOINT_DISABLE": "1",
        }
        # The last plan, as `terraform show -json` prints it.
        self.planned = {}
        if init:
            self.init(tools.plugins)

    def init(self, plugins):
        """Installs the provider in this directory, also in place of another version."""
        self.terraform("init", "-upgrade", f"-plugin-dir={plugins}")
        # Every command would verify the provider's checksum, which takes seconds for its gigabyte.
        lock = self.path / ".terraform.lock.hcl"
        lock.write_text(re.sub(r"hashes = \[.*?\]", "", lock.read_text(), flags=re.DOTALL))

    def try_terraform(self, *arguments):
        began = time.monotonic()
        process = start([self.tools.terraform, *arguments], cwd=self.path, env=self.environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        try:
            output, _ = process.communicate(timeout=COMMAND_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            end(process)
            raise Failed(f"`terraform {' '.join(arguments)}` did not end within {COMMAND_SECONDS_MAX} s") from None
        finally:
            end(process)
        CHECKS.say(self.example, f"terraform {arguments[0]} took {time.monotonic() - began:.0f} s")
        return process.returncode, output

    def terraform(self, *arguments):
        code, output = self.try_terraform(*arguments)
        if code != 0:
            raise Failed(f"`terraform {' '.join(arguments)}` ended with {code}:\n{output[-6000:]}")
        return output

    def given(self, **more):
        """Writes the variables to a JSON file, as Quorate and users' pipelines do. Returns arguments for the command."""
        (self.path / "given.auto.tfvars.json").write_text(json.dumps({**self.variables, **more}))
        return ["-input=false", "-no-color"]

    def apply(self, **more):
        return self.terraform("apply", "-auto-approve", *self.given(**more))

    def plan(self, **more):
        """Creates a plan. Returns the changes of managed resources by address: first only the resources that change, then all of them."""
        code, output = self.try_terraform("plan", "-out=saved.plan", "-detailed-exitcode", *self.given(**more))
        if code not in (0, 2):
            raise Failed(f"`terraform plan` ended with {code}:\n{output[-6000:]}")
        self.planned = json.loads(self.terraform("show", "-json", "saved.plan"))
        changes = {each["address"]: each for each in self.planned.get("resource_changes", []) if each["mode"] == "managed"}
        return {address: each for address, each in changes.items() if each["change"]["actions"] != ["no-op"]}, changes

    def warnings(self):
        """The messages of the `check` blocks that failed in the last plan, by address."""
        instances = [instance for each in self.planned.get("checks", []) if each["address"]["kind"] == "check" for instance in each.get("instances", [])]
        return {each["address"]["to_display"]: " ".join(problem["message"] for problem in each["problems"]) for each in instances if each["status"] == "fail"}

    def outputs(self):
        return {name: each["value"] for name, each in json.loads(self.terraform("output", "-json")).items()}

    def resources(self):
        """The attributes of all resources in the state by address, including those in modules."""
        found, modules = {}, [json.loads(self.terraform("show", "-json"))["values"]["root_module"]]
        while modules:
            module = modules.pop()
            modules.extend(module.get("child_modules", []))
            found.update({each["address"]: each["values"] for each in module.get("resources", [])})
        return found

    def destroy(self):
        """Destroys the resources as a user would: first disables their protection."""
        if "protection" in self.variables:
            self.apply(protection=False)
        self.terraform("destroy", "-auto-approve", *self.given(protection=False) if "protection" in self.variables else self.given())


class Run:
    """The steps and checks that all examples share."""

    def __init__(self, tools, example, directory):
        self.tools, self.example, self.directory = tools, example, directory
        shutil.copytree(TERRAFORM, directory / "terraform", ignore=shutil.ignore_patterns(".terraform*", "*.tfstate*", "__pycache__"))
        self.moto = Moto(tools.moto, directory)

    def that(self, holds, what, seen=""):
        CHECKS.that(self.example, holds, what, seen)

    def folder(self, path, **variables):
        return Folder(self.tools, self.moto, self.example, path, variables)

    def programs(self, environment):
        """Adds the programs that the guide and Quorate call to an environment. The machines do not exist, so `ssh` fails immediately."""
        programs = self.directory / "programs"
        programs.mkdir()
        (programs / "ssh").write_text("#!/bin/sh\necho 'this host is simulated' >&2\nexit 255\n")
        (programs / "ssh").chmod(0o755)
        (programs / "terraform").symlink_to(self.tools.terraform)
        (programs / "quorate").symlink_to(os.path.abspath(self.tools.quorate))
        return {
            **environment,
            "PATH": f"{programs}:{environment['PATH']}",
            "QUORATE_TERRAFORM": self.tools.terraform,
            "XDG_STATE_HOME": str(self.directory / "state"),
            "XDG_RUNTIME_DIR": str(self.directory),
        }

    def no_changes(self, folder):
        changes, _ = folder.plan()
        self.that(not changes, "a second plan has no changes", {address: each["change"]["actions"] for address, each in changes.items()})

    def settled(self, folder):
        """Checks that a second plan is empty, also of outputs and deferred lookups, and has no warnings."""
        self.no_changes(folder)
        deferred = [each["address"] for each in folder.planned["resource_changes"] if each["change"]["actions"] == ["read"]]
        outputs = [name for name, each in folder.planned.get("output_changes", {}).items() if each["actions"] != ["no-op"]]
        self.that(not deferred and not outputs, "it defers no lookup and changes no output", deferred + outputs)
        self.that(not folder.warnings(), "no check of the module warns", folder.warnings())

    def destroy_is_refused(self, folder):
        """Runs `terraform destroy` with the protection on. Checks that the control plane keeps what it needs to serve its nodes."""
        needed = ("aws_instance.k8s_master", "aws_ebs_volume.", "aws_eip.master", "aws_lb", "aws_route53_", "_rule.role[", "aws_route.", "aws_route_table_association.")
        before = {address: values for address, values in folder.resources().items() if any(each in address for each in needed)}
        code, output = folder.try_terraform("destroy", "-auto-approve", *folder.given())
        self.that(code == 1 and "OperationNotPermitted" in output, "with protection, `terraform destroy` fails", output[-2000:])
        states = {address: self.instance(values["id"]).findtext("instanceState/name") for address, values in before.items() if "aws_instance." in address}
        self.that(set(states.values()) == {"running"}, "all control-plane nodes still run", states)
        lost = set(before) - set(folder.resources())
        self.that(not lost, "they keep their disks, Elastic IPs, routes, endpoint and the rules between nodes", sorted(lost))

    def key_pair(self):
        """Creates a key pair, and returns its name."""
        self.moto.ec2("CreateKeyPair", KeyName="operators")
        return "operators"

    def contract(self, folder):
        """Checks that the output that Quorate reads has the format that was recorded for its version."""
        cluster = folder.outputs()["quorate_cluster"]
        recorded = json.loads((TERRAFORM / "tests/contract" / f"v{cluster['version']}.json").read_text())
        # Keys that were added to a version are in further files. They are optional, so they may be null.
        added = set().union(*(shape(json.loads(file.read_text())) for file in (TERRAFORM / "tests/contract").glob(f"v{cluster['version']}-*.json"))) - shape(recorded)
        known = shape(recorded) | added | {f"{path.split('=')[0]}=null" for path in added}
        self.that(shape(cluster) <= known, f"quorate_cluster has the shape recorded for version {cluster['version']}", shape(cluster) - known)
        needed = {path for path in shape(recorded) if "[]" not in path and "addresses." not in path and not path.endswith("=null")}
        self.that({path.split("=")[0] for path in needed} <= {path.split("=")[0] for path in shape(cluster)}, "no key of quorate_cluster is missing", needed - shape(cluster))
        return cluster

    def balancer(self, cluster, public=False):
        """Checks the load balancer as moto reports it."""
        balancer = cluster["endpoint"]["balancer"]
        _, answer = self.moto.elb("DescribeLoadBalancers", **{"LoadBalancerArns.member.1": balancer["arn"]})
        self.that(answer.findtext(".//Scheme") == ("internet-facing" if public else "internal"), f"the balancer is {'internet-facing' if public else 'internal'}", answer.findtext(".//Scheme"))
        self.that(len(answer.findall(".//SecurityGroups/member")) == 1, "the balancer has a security group of its own")
        self.that(len(answer.findall(".//AvailabilityZones/member")) == 3, "the balancer stands in three zones")
        _, answer = self.moto.elb("DescribeLoadBalancerAttributes", LoadBalancerArn=balancer["arn"])
        attributes = {each.findtext("Key"): each.findtext("Value") for each in answer.findall(".//Attributes/member")}
        self.that(attributes.get("load_balancing.cross_zone.enabled") == "true", "it balances across zones", attributes)
        self.that(attributes.get("deletion_protection.enabled") == "true", "it is protected from deletion", attributes)
        _, answer = self.moto.elb("DescribeTargetGroupAttributes", TargetGroupArn=balancer["target_group_arn"])
        attributes = {each.findtext("Key"): each.findtext("Value") for each in answer.findall(".//Attributes/member")}
        expected = {
            "preserve_client_ip.enabled": "false",
            "deregistration_delay.timeout_seconds": "90",
            "deregistration_delay.connection_termination.enabled": "true",
        }
        # The default of AWS, which moto does not fill in.
        attributes.setdefault("target_health_state.unhealthy.connection_termination.enabled", "true")
        expected["target_health_state.unhealthy.connection_termination.enabled"] = "true"
        self.that(expected.items() <= attributes.items(), "client addresses are not preserved; connections end after draining and with a dead target", attributes)
        _, answer = self.moto.elb("DescribeTargetGroups", **{"TargetGroupArns.member.1": balancer["target_group_arn"]})
        seen = {key: answer.findtext(f".//{key}") for key in ("HealthCheckProtocol", "HealthCheckPath", "HealthCheckIntervalSeconds", "HealthyThresholdCount", "UnhealthyThresholdCount", "TargetType", "Protocol", "Port")}
        self.that(list(seen.values()) == ["HTTPS", "/readyz", "5", "2", "2", "instance", "TCP", "6443"], "the health check asks /readyz over HTTPS at the shortest interval and thresholds", seen)
        self.that(self.targets(balancer) == [], "Terraform registered no target", self.targets(balancer))

    def targets(self, balancer):
        _, answer = self.moto.elb("DescribeTargetHealth", TargetGroupArn=balancer["target_group_arn"])
        return [each.findtext(".//Id") for each in answer.findall(".//TargetHealthDescriptions/member")]

    def instance(self, identity):
        _, answer = self.moto.ec2("DescribeInstances", **{"InstanceId.1": identity})
        return answer.find(".//instancesSet/item")

    def groups(self, identity):
        return {each.findtext("groupId") for each in self.instance(identity).findall("groupSet/item")}

    def gone(self):
        """Checks that a destroy leaves nothing behind."""
        _, answer = self.moto.ec2("DescribeInstances")
        left = [each.findtext("instanceId") for each in answer.findall(".//instancesSet/item") if each.findtext("instanceState/name") != "terminated"]
        _, balancers = self.moto.elb("DescribeLoadBalancers")
        _, volumes = self.moto.ec2("DescribeVolumes")
        left += [each.text for each in balancers.findall(".//LoadBalancerArn")]
        left += [each.findtext("volumeId") for each in volumes.findall(".//volumeSet/item")]
        self.that(not left, "after destroy no machine, volume or balancer is left", left)


def shape(value, path=""):
    """The path of each key with its type. All elements of a list have the same path."""
    if isinstance(value, dict):
        return {f"{path}{{}}"}.union(*(shape(each, f"{path}.{key}") for key, each in value.items()))
    if isinstance(value, list):
        return {f"{path}[]"}.union(*(shape(each, f"{path}[]") for each in value))
    return {f"{path}={'null' if value is None else type(value).__name__}"}
