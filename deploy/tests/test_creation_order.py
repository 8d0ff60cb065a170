"""The dependency graphs of the AWS templates. Both tools create resources in parallel unless one refers to
another, and no emulator notices a missing edge."""

import re
from pathlib import Path

import yaml
from moto.cloudformation.utils import yaml_tag_constructor

INFRA = Path(__file__).parents[2] / "infra"
ADDONS = {"vpc-cni", "kube-proxy", "coredns", "eks-pod-identity-agent", "aws-ebs-csi-driver", "metrics-server"}


class Loader(yaml.SafeLoader):
    """Reads the short forms of functions, such as !Ref."""


Loader.add_multi_constructor("", yaml_tag_constructor)

STACK = yaml.load((INFRA / "cloudformation/kvorum.yaml").read_text(), Loader)["Resources"]
SOURCE = re.sub(r"#.*", "", "".join(path.read_text() for path in INFRA.glob("terraform/aws/modules/cluster/*.tf")))
# `terraform fmt` puts the braces of top-level blocks in the first column.
BLOCKS = re.findall(r'^resource "(\w+)" "(\w+)" \{(.*?)^\}', SOURCE, re.MULTILINE | re.DOTALL)
MODULE = {f"{kind}.{name}": body for kind, name, body in BLOCKS}


def references(value):
    """The resources that a part of the CloudFormation template refers to."""
    if isinstance(value, list):
        return {name for item in value for name in references(item)}
    if not isinstance(value, dict):
        return set()
    depends = value.get("DependsOn", [])
    named = {value.get("Ref"), *value.get("Fn::GetAtt", [])[:1], *([depends] if isinstance(depends, str) else depends)}
    return (named & set(STACK)) | references(list(value.values()))


def before(name):
    """Everything that exists before a resource of either template is created."""
    direct = references(STACK[name]) if name in STACK else set(re.findall(r"aws_\w+\.\w+", MODULE[name])) & set(MODULE)
    return direct.union(*map(before, direct))


def of_type(kind):
    names = {name for name, resource in STACK.items() if resource["Type"] == kind}
    names |= {name for name in MODULE if name.startswith(f"{kind}.")}
    assert names, kind
    return names


def test_both_templates_install_the_addons():
    assert ADDONS <= {STACK[name]["Properties"]["AddonName"] for name in of_type("AWS::EKS::Addon")}
    addons = re.search(r"^  addons = \{(.*?)^  \}", SOURCE, re.MULTILINE | re.DOTALL)[1]
    assert ADDONS <= set(re.findall(r"^    ([\w-]+) +=", addons, re.MULTILINE))


def test_addons_wait_for_all_node_groups():
    for addons, groups in [("aws_eks_addon", "aws_eks_node_group"), ("AWS::EKS::Addon", "AWS::EKS::Nodegroup")]:
        for addon in of_type(addons):
            assert of_type(groups) <= before(addon), addon


def test_node_groups_wait_for_their_route_to_the_internet():
    for group in of_type("aws_eks_node_group"):
        assert of_type("aws_route_table_association") <= before(group)
    associations = of_type("AWS::EC2::SubnetRouteTableAssociation")
    association_of = {STACK[name]["Properties"]["SubnetId"]["Ref"]: name for name in associations}
    for group in of_type("AWS::EKS::Nodegroup"):
        subnets = references([STACK[group]["Properties"]["Subnets"], STACK["NatGateway"]["Properties"]["SubnetId"]])
        assert of_type("AWS::EC2::Route") | {association_of[subnet] for subnet in subnets} <= before(group), group


def test_load_balancers_wait_for_the_internet_gateway():
    assert of_type("aws_internet_gateway") <= before("aws_lb.this")
    assert of_type("AWS::EC2::VPCGatewayAttachment") <= before("Balancer")


def test_workers_and_addons_follow_the_version_of_the_cluster():
    for group in of_type("aws_eks_node_group"):
        assert re.search(r"^  version += aws_eks_cluster.this.version$", MODULE[group], re.MULTILINE)
    for addon in of_type("aws_eks_addon"):
        assert re.search(r"addon_version += data.aws_eks_addon_version", MODULE[addon])
    for group in of_type("AWS::EKS::Nodegroup"):
        assert STACK[group]["Properties"]["Version"] == STACK["Cluster"]["Properties"]["Version"]
