"""Makes the stack in moto, which imitates AWS, and looks at what came out. moto's CloudFormation knows no
EKS, and takes every load balancer for one of HTTP: these parts are left out."""

import json
import os
from pathlib import Path

import boto3
import yaml
from moto import mock_aws
from moto.cloudformation.utils import yaml_tag_constructor

os.environ |= {
    "AWS_ACCESS_KEY_ID": "none",
    "AWS_SECRET_ACCESS_KEY": "none",
    "AWS_DEFAULT_REGION": "eu-central-1",
}


class Loader(yaml.SafeLoader):
    """Reads the short forms of functions, such as !Ref."""


Loader.add_multi_constructor("", yaml_tag_constructor)


def known_template():
    template = yaml.load(Path(__file__).with_name("kvorum.yaml").read_text(), Loader)
    resources = template["Resources"]
    unknown = ("AWS::EKS::", "AWS::ElasticLoadBalancingV2::Listener")
    gone = {name for name, resource in resources.items() if resource["Type"].startswith(unknown)}
    template["Resources"] = {name: resource for name, resource in resources.items() if name not in gone}
    groups = resources["Machines"]["Properties"]["LaunchTemplateData"]["SecurityGroupIds"]
    groups.remove({"Fn::GetAtt": ["Cluster", "ClusterSecurityGroupId"]})
    del template["Outputs"]["Name"]
    return json.dumps(template)


@mock_aws
def test_stack():
    formation = boto3.client("cloudformation")
    clients = {"ParameterKey": "ApiClients", "ParameterValue": "203.0.113.7/32"}
    formation.create_stack(StackName="kvorum", TemplateBody=known_template(), Parameters=[clients])
    [stack] = formation.describe_stacks(StackName="kvorum")["Stacks"]
    assert stack["StackStatus"] == "CREATE_COMPLETE"

    ec2 = boto3.client("ec2")
    [vpc] = ec2.describe_vpcs(Filters=[{"Name": "cidr", "Values": ["10.0.0.0/16"]}])["Vpcs"]
    inside = [{"Name": "vpc-id", "Values": [vpc["VpcId"]]}]
    subnets = ec2.describe_subnets(Filters=inside)["Subnets"]
    zones = sorted(subnet["AvailabilityZone"][-1] for subnet in subnets)
    assert zones == ["a", "a", "b", "b", "c", "c"]

    # One way out of the VPC for public networks, and one for private ones.
    tables = ec2.describe_route_tables(Filters=inside)["RouteTables"]
    routes = [route for table in tables for route in table["Routes"]]
    ways = [route for route in routes if route.get("DestinationCidrBlock") == "0.0.0.0/0"]
    assert sorted("NatGatewayId" in way for way in ways) == [False, True]

    # Nothing is open to everybody unless the parameters say so.
    firewalls = ec2.describe_security_groups(Filters=inside)["SecurityGroups"]
    rules = [rule for firewall in firewalls for rule in firewall["IpPermissions"]]
    assert {source["CidrIp"] for rule in rules for source in rule["IpRanges"]} == {"10.0.0.0/16"}

    # What the machines are to be added to.
    groups = boto3.client("elbv2").describe_target_groups()["TargetGroups"]
    assert {group["Port"] for group in groups} == {30080, 30443}
    [output] = [output for output in stack["Outputs"] if output["OutputKey"] == "TargetGroups"]
    assert set(output["OutputValue"].split()) == {group["TargetGroupArn"] for group in groups}
