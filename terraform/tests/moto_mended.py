"""Runs moto's server and restores the parts of requests that it drops. The modules are written for AWS. Where moto drops what AWS keeps, a second
plan would show changes that do not exist. The replacements only do what AWS does. A comment with `Lost:` states what moto drops. Seen with moto
5.2.7.

rig.py runs this script with the Python interpreter that has moto: moto_mended.py -H ADDRESS -p PORT
"""

import functools
import itertools
import sys
import threading
import xml.etree.ElementTree

import moto.server
import werkzeug.test
import werkzeug.wsgi
from moto.core.responses import ActionResult
from moto.ec2.exceptions import InvalidPermissionNotFoundError, InvalidSecurityGroupRuleIdNotFoundError
from moto.ec2.models import elastic_ip_addresses, elastic_network_interfaces
from moto.ec2.models.elastic_network_interfaces import NetworkInterface, NetworkInterfaceBackend
from moto.ec2.models.instances import InstanceBackend
from moto.ec2.models.security_groups import SecurityGroupBackend, SecurityGroupRule
from moto.ec2.responses.instances import InstanceResponse
from moto.elbv2.exceptions import ELBClientError
from moto.elbv2.models import AvailabilityZone, ELBv2Backend, FakeLoadBalancer
from moto.route53.responses import Route53
from moto.s3.responses import S3Response

# Parameters of the current request, for the thread that handles it.
ASKED = threading.local()


def mend(owner, name):
    """Replaces a method by a function that gets the original method as its first argument."""
    def with_new(new):
        old = getattr(owner, name)
        setattr(owner, name, functools.wraps(old)(lambda *arguments, **named: new(old, *arguments, **named)))
    return with_new


@mend(InstanceResponse, "run_instances")
def remember(old, self):
    ASKED.protected = str(self._get_param("DisableApiTermination")).lower() == "true"
    ASKED.credits = self._get_param("CreditSpecification.CpuCredits") or "standard"
    return old(self)


@mend(InstanceBackend, "run_instances")
def run_instances(old, self, *arguments, **named):
    # Lost: the security groups of a machine, and that it gets no public address, if the request describes its first interface.
    interfaces = named.get("nics") or []
    if len(interfaces) == 1 and "NetworkInterfaceId" not in interfaces[0]:
        only = interfaces[0]
        named.update(nics=[], subnet_id=only.get("SubnetId"), security_group_ids=only.get("Groups") or [], associate_public_ip=str(only.get("AssociatePublicIpAddress")).lower() == "true")
        # Lost: the private address in that interface.
        named["private_ip"] = named.get("private_ip") or only.get("PrivateIpAddress")
    if not named.get("nics") and not named.get("subnet_id") and (defaults := self.get_default_subnets()):
        # Lost: that a machine without a subnet gets an address of the default VPC.
        subnet = defaults[named.get("placement") or min(defaults)]
        named.update(subnet_id=subnet.id, associate_public_ip=subnet.map_public_ip_on_launch)
    reservation = old(self, *arguments, **named)
    for instance in reservation.instances:
        # Lost: termination protection and CPU credits in the request that creates the machine.
        instance.disable_api_termination = getattr(ASKED, "protected", False)
        instance.cpu_credits = getattr(ASKED, "credits", "standard")
    return reservation


@mend(InstanceBackend, "modify_instance_attribute")
def modify_instance_attribute(old, self, instance_id, key, value):
    # Lost: the difference between the string "false" and the value false.
    return old(self, instance_id, key, {"true": True, "false": False}.get(value, value) if isinstance(value, str) else value)


@mend(InstanceResponse, "describe_instance_credit_specifications")
def credits(old, self):
    instances = self.ec2_backend.describe_instance_credit_specifications(self._get_param("InstanceIds", []))
    return ActionResult({"InstanceCreditSpecifications": [{"InstanceId": each.id, "CpuCredits": getattr(each, "cpu_credits", "standard")} for each in instances]})


@mend(NetworkInterfaceBackend, "modify_network_interface_attribute")
def modify_groups(old, self, eni_id, group_ids, *arguments, **named):
    # Lost: the security groups of a machine are those of its first interface.
    old(self, eni_id, group_ids, *arguments, **named)
    interface = self.get_network_interface(eni_id)
    if group_ids and interface.instance and interface.device_index == 0:
        interface.instance.security_groups = list(interface._group_set)


ASSOCIATION = NetworkInterface.association.fget
# Lost: an interface without a public address has no association. moto returns an empty one.
NetworkInterface.association = property(lambda self: ASSOCIATION(self) or None)

# Lost: public addresses are unique, and not those of loopback. These are from a range for documentation, so that no test reaches a real machine.
PUBLIC_ADDRESSES = itertools.cycle(f"192.0.2.{number}" for number in range(10, 250))
elastic_ip_addresses.random_ip = elastic_network_interfaces.random_public_ip = lambda: next(PUBLIC_ADDRESSES)


@mend(NetworkInterface, "stop")
def stop(old, self):
    # Lost: a machine keeps its Elastic IP when it stops and starts.
    if not any(address.eni is self for address in self.ec2_backend.addresses):
        old(self)


@mend(NetworkInterface, "start")
def start(old, self):
    if not self.public_ip:
        old(self)


DESCRIPTION = SecurityGroupRule.description.fget
# Lost: descriptions of rules whose source is a security group.
SecurityGroupRule.description = property(lambda self: DESCRIPTION(self) or (self.source_group or {}).get("Description"))


def revoke(old, self, **named):
    # Lost: the error code for a rule that does not exist any more. If a response is lost on a busy machine, the provider repeats the request. It then
    # accepts the error of AWS, because the rule is removed, but fails with the error of moto.
    try:
        return old(self, **named)
    except InvalidPermissionNotFoundError:
        if not named.get("security_rule_ids"):
            raise
        raise InvalidSecurityGroupRuleIdNotFoundError(named["security_rule_ids"][0]) from None


for direction in ("ingress", "egress"):
    mend(SecurityGroupBackend, f"revoke_security_group_{direction}")(revoke)


@mend(ELBv2Backend, "create_load_balancer")
def create_load_balancer(old, self, *arguments, **named):
    # Lost: the default scheme, and the addresses of a Network Load Balancer.
    named["scheme"] = named.get("scheme") or "internet-facing"
    balancer = old(self, *arguments, **named)
    if named.get("loadbalancer_type") == "network":
        # Lost: the type in the ARN, which is also in the description of its network interfaces.
        del self.load_balancers[balancer.arn]
        balancer.arn = balancer.arn.replace(":loadbalancer/app/", ":loadbalancer/net/")
        self.load_balancers[balancer.arn] = balancer
        self.tagging_service.tag_resource(balancer.arn, named.get("tags"))
    balancer.mappings = {each["SubnetId"]: each for each in named.get("subnet_mappings") or []}
    balancer.interfaces = [balancer_interface(self.ec2_backend, balancer, subnet) for subnet in balancer.subnets]
    return balancer


def balancer_interface(ec2, balancer, subnet):
    # Lost: the network interface of a load balancer in each of its subnets.
    asked = balancer.mappings.get(subnet.id, {})
    address = asked.get("PrivateIPv4Address")
    if address:
        subnet.request_ip(address, instance=balancer)
    interface = ec2.create_network_interface(
        subnet,
        address or subnet.get_available_subnet_ip(instance=balancer),
        group_ids=list(balancer.security_groups or []),
        description=f"ELB {balancer.arn.partition(':loadbalancer/')[2]}",
    )
    interface.interface_type, interface.requester_managed, interface.status = "network_load_balancer", True, "in-use"
    if asked.get("AllocationId"):
        ec2.associate_address(eni=interface, allocation_id=asked["AllocationId"])
    elif balancer.scheme == "internet-facing":
        interface.public_ip_auto_assign = True
        interface.check_auto_public_ip()
    return interface


@mend(ELBv2Backend, "delete_load_balancer")
def delete_load_balancer(old, self, arn):
    balancer = self.load_balancers.get(arn)
    # Lost: deletion protection.
    if balancer and str(balancer.attrs.get("deletion_protection.enabled")).lower() == "true":
        raise ELBClientError("OperationNotPermitted", f"Load balancer '{arn}' cannot be deleted because deletion protection is enabled")
    for interface in balancer.interfaces if balancer else []:
        for address in self.ec2_backend.addresses:
            if address.eni is interface:
                self.ec2_backend.disassociate_address(address=address.public_ip)
        interface.delete()
    return old(self, arn)


def zones(self):
    found = []
    for subnet in self.subnets:
        zone = AvailabilityZone(subnet)
        asked = getattr(self, "mappings", {}).get(subnet.id, {})
        address = {"PrivateIPv4Address": asked.get("PrivateIPv4Address"), "AllocationId": asked.get("AllocationId")}
        zone.load_balancer_addresses = [{key: value for key, value in address.items() if value}] if any(address.values()) else []
        found.append(zone)
    return found


FakeLoadBalancer.availability_zones = property(zones)


@mend(Route53, "_get_bool_param")
def zone_is_private(old, self, name, *default):
    # Lost: a zone that is created with a VPC is private. The provider does not say so a second time.
    return (name == "HostedZoneConfig.PrivateZone" and bool(self._get_param("VPC.VPCId"))) or old(self, name, *default)


@mend(S3Response, "_bucket_response_put")
def create_bucket(old, self, *arguments, **named):
    # Lost: the tags in the request that creates a bucket.
    response = old(self, *arguments, **named)
    if b"<CreateBucketConfiguration" in (self.body or b""):
        tags = xml.etree.ElementTree.fromstring(self.body).findall("{*}Tags/{*}Tag")
        self.backend.put_bucket_tagging(self.bucket_name, {tag.findtext("{*}Key"): tag.findtext("{*}Value") for tag in tags})
    return response


RUN = moto.server.run_simple
ONE = threading.Lock()


def one_at_a_time(host, port, application, **options):
    # Lost: the order of requests. Parallel requests sometimes fail half way. When they are repeated, they find what they have already created.
    # Go's client also drops an answer that comes very fast, and repeats its request with the same ID. It gets the first answer again.
    answered = {}

    def locked(environment, start):
        request_id = environment.get("HTTP_AMZ_SDK_INVOCATION_ID")
        with ONE:
            if request_id in answered:
                werkzeug.wsgi.get_input_stream(environment).read()
                body, status, headers = answered[request_id]
            else:
                parts, status, headers = werkzeug.test.run_wsgi_app(application, environment, buffered=True)
                body = b"".join(parts)
                if request_id and status.startswith("2"):
                    answered[request_id] = body, status, headers
        start(status, list(headers))
        return [body]

    RUN(host, port, locked, **options)


moto.server.run_simple = one_at_a_time

if __name__ == "__main__":
    sys.exit(moto.server.main(sys.argv[1:]))
