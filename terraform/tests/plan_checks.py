"""Cases of against_moto.py for the warnings of the control-plane module. They plan it in networks with real route tables and with a real machine to
adopt, which the module's own tests can only mock.
"""

from __future__ import annotations

import json
from typing import Any

from rig import DEBIAN, REGION, UBUNTU, Failed, Folder, Run

ZONES = [f"{REGION}{letter}" for letter in "abc"]
MODULE = "../modules/control-plane"
OFFICE = {"office": "203.0.113.0/24"}
PUBLIC = {"public_ips": True, "endpoint_public": True, "nodes_use_private_addresses": True}


def write(run: Run, blocks: dict[str, Any]) -> None:
    """Writes the configuration in the folder `call`."""
    path = run.directory / "terraform/call"
    path.mkdir(exist_ok=True)
    (path / "main.tf.json").write_text(json.dumps({"provider": {"aws": {"region": REGION}}, **blocks}))


def call(network: dict[str, Any], **settings: Any) -> dict[str, Any]:
    """A call of the module with all that operators need."""
    access = {"key_name": "operators", "ssh_cidrs": OFFICE, "api_cidrs": OFFICE, "endpoint_host": "api.demo.internal", "dns": "private_zone"}
    return {"source": MODULE, "name": "demo", "ami_id": DEBIAN, **access, **network, **settings}


def ec2(run: Run, action: str, wanted: str = "requestId", **parameters: str) -> str:
    """Calls EC2, and returns one element of the response."""
    status, answer = run.moto.ec2(action, **parameters)
    if status != 200:
        raise Failed(f"{action}: {answer.findtext('.//Message')}")
    return str(answer.findtext(f".//{wanted}"))


def network(run: Run, target: str | None, *, main: bool = False, names: bool = True) -> dict[str, Any]:
    """Creates a VPC with a subnet in each zone, and a default route to this kind of target: in the main route table, or in an associated one."""
    vpc = ec2(run, "CreateVpc", "vpcId", CidrBlock="10.50.0.0/16")
    ec2(run, "ModifyVpcAttribute", VpcId=vpc, **{"EnableDnsHostnames.Value": str(names).lower()})
    subnets = {zone: ec2(run, "CreateSubnet", "subnetId", VpcId=vpc, AvailabilityZone=zone, CidrBlock=f"10.50.{index}.0/24") for index, zone in enumerate(ZONES)}
    if main:
        table = ec2(run, "DescribeRouteTables", "routeTableId", **{"Filter.1.Name": "vpc-id", "Filter.1.Value.1": vpc})
    else:
        table = ec2(run, "CreateRouteTable", "routeTableId", VpcId=vpc)
        for subnet in subnets.values():
            ec2(run, "AssociateRouteTable", RouteTableId=table, SubnetId=subnet)
    route = {}
    if target == "internet":
        route["GatewayId"] = ec2(run, "CreateInternetGateway", "internetGatewayId")
        ec2(run, "AttachInternetGateway", InternetGatewayId=route["GatewayId"], VpcId=vpc)
    elif target == "nat":
        address = ec2(run, "AllocateAddress", "allocationId", Domain="vpc")
        route["NatGatewayId"] = ec2(run, "CreateNatGateway", "natGatewayId", SubnetId=subnets[ZONES[0]], AllocationId=address)
    elif target == "transit":
        route["TransitGatewayId"] = ec2(run, "CreateTransitGateway", "transitGatewayId")
    if route:
        ec2(run, "CreateRoute", RouteTableId=table, DestinationCidrBlock="0.0.0.0/0", **route)
    return {"vpc_id": vpc, "subnet_ids": subnets}


def warns(run: Run, folder: Folder, module: str, expected: dict[str, str]) -> None:
    """Checks that exactly these checks of a module warn in the last plan, each with these words."""
    prefix = f"module.{module}.check."
    seen = {address.removeprefix(prefix): message for address, message in folder.warnings().items() if address.startswith(prefix)}
    holds = set(seen) == set(expected) and all(words in seen[check] for check, words in expected.items())
    run.that(holds, f"{module}: {'warns of ' + ', '.join(expected) if expected else 'no warning'}", seen)


def new_machines(run: Run) -> None:
    public, main_public, nat, isolated = network(run, "internet"), network(run, "internet", main=True), network(run, "nat"), network(run, None)
    without_names = network(run, "nat", names=False)
    cases = {
        "nat_gateway": (call(nat), {}),
        "transit_gateway": (call(network(run, "transit")), {}),
        "public_addresses": (call(main_public, **PUBLIC), {}),
        "public_subnets": (call(public), {"internet": "Set public_ips = true"}),
        "main_route_table": (call(main_public), {"internet": f"{', '.join(ZONES)} route to an internet gateway"}),
        "no_route": (call(isolated), {"internet": "have no default route"}),
        "mirror": (call(isolated, egress_cidrs={"mirror": "10.50.0.0/16"}), {}),
        "public_in_private_subnets": (call(nat, **PUBLIC), {"internet": "public addresses do not work", "balancer_subnets": "Set balancer_subnet_ids"}),
        "no_dns_names": (call(without_names), {"vpc_dns": "enable_dns_hostnames = true"}),
        "own_dns": (call(without_names, dns="none"), {}),
        "no_access": (call(nat, key_name=None, ssh_cidrs={}, api_cidrs={}), {"ssh_key": "key_name", "ssh_source": "ssh_cidrs", "endpoint_source": "api_cidrs"}),
        "two_balancer_zones": (call(nat, balancer_subnet_ids={zone: nat["subnet_ids"][zone] for zone in ZONES[::2]}), {"balancer_zones": f"cp-2 ({ZONES[1]})"}),
        # Terraform defers all lookups of such a call to the apply.
        "deferred": (call(nat, depends_on=["terraform_data.first"], **PUBLIC), {}),
    }
    write(run, {"module": {name: settings for name, (settings, _) in cases.items()}, "resource": {"terraform_data": {"first": {}}}})
    folder = run.folder("call")
    folder.plan()
    for name, (_, expected) in cases.items():
        warns(run, folder, name, expected)


def adopted_machine(run: Run) -> None:
    """Adopts a machine with an automatic public address, in the last zone, whose disk outlives it."""
    run.key_pair()
    public = network(run, "internet", main=True)
    group = ec2(run, "CreateSecurityGroup", "groupId", GroupName="old", GroupDescription="old", VpcId=public["vpc_id"])
    machine = {"ami": UBUNTU, "instance_type": "t3.medium", "subnet_id": public["subnet_ids"][ZONES[2]], "vpc_security_group_ids": [group], "associate_public_ip_address": True}
    disk = {"volume_size": 8, "delete_on_termination": False, "tags": {"backup": "daily"}}
    write(run, {"resource": {"aws_instance": {"old": {**machine, "root_block_device": disk}}}})
    folder = run.folder("call")
    folder.apply()
    old = folder.resources()["aws_instance.old"]
    address = 'module.cluster.aws_instance.k8s_master["old"]'

    def adopt(zone: str, adopted: dict[str, Any], **settings: Any) -> None:
        masters = {"old": {"zone": zone, "adopted": {"instance_type": "t3.medium", "security_group_ids": [group], **adopted}}, "cp-1": {}, "cp-2": {}}
        write(run, {
            "module": {"cluster": call(public, masters=masters, public_ips=True, **settings)},
            "moved": [{"from": "aws_instance.old", "to": address}],
            "output": {"quorate_cluster": {"value": "${module.cluster.quorate_cluster}"}},
        })

    adopt(f"{REGION}d", {}, endpoint_public=True, balancer_subnet_ids={zone: public["subnet_ids"][zone] for zone in ZONES[:2]})
    folder.init(run.tools.plugins)
    folder.plan()
    warns(run, folder, "cluster", {
        "adopted_zone": f"old is in {ZONES[2]}",
        "balancer_zones": f"old ({ZONES[2]})",
        "node_addresses": f"old ({old['public_ip']}/32)",
        "protection": "Set protection = true",
    })
    adopt(ZONES[2], {"protection": True}, endpoint_public=True, api_cidrs={"nodes": f"{old['public_ip']}/32"})
    folder.plan()
    warns(run, folder, "cluster", {"node_addresses": "or attach an Elastic IP"})
    run.that("does not admit" not in str(folder.warnings()), "its address in api_cidrs counts", folder.warnings())

    # With an internal endpoint, and SSH at public addresses.
    adopted = {"protection": True, "ssh_user": "ubuntu", "root_volume_size": 30, "root_volume_tags": disk["tags"]}
    adopt(ZONES[2], adopted, ssh_via_public_ips=True, ssh_user="admin")
    folder.apply()
    run.settled(folder)
    cluster = run.contract(folder)
    run.balancer(cluster)
    logins = [(node["ssh_user"], node["ssh_address"]) for node in cluster["masters"]]
    users = zip(("admin", "admin", "ubuntu"), cluster["masters"], strict=True)
    expected = [(user, run.instance(node["instance_id"]).findtext("ipAddress")) for user, node in users]
    run.that(logins == expected and logins[2][1] == old["public_ip"], "each machine has its own SSH user and public address", logins)
    now = folder.resources()[address]
    volume = now["root_block_device"][0]
    seen = [now["id"], volume["volume_id"], volume["volume_size"], volume["delete_on_termination"], volume["tags"]]
    run.that(seen == [old["id"], old["root_block_device"][0]["volume_id"], 30, False, disk["tags"]], "its disk grows, and keeps its other settings", seen)

    run.destroy_is_refused(folder)
    adopt(ZONES[2], adopted, protection=False)
    folder.apply()
    folder.destroy()
    ec2(run, "DeleteVolume", VolumeId=volume["volume_id"])
    run.gone()
