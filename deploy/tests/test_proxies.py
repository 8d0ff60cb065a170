"""On EKS every pod has an address of `trusted_proxies`, so none may be able to forge a client address."""

import subprocess
from pathlib import Path

import yaml

NAME = "app.kubernetes.io/name"


def eks_objects(kind):
    command = ["kubectl", "kustomize", Path(__file__).parents[2] / "k8s/overlays/eks"]
    objects = yaml.safe_load_all(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
    return [one["spec"] for one in objects if one["kind"] == kind]


def test_only_traefik_prometheus_and_nodes_reach_the_http_port_of_nodes():
    policies = [one for one in eks_objects("NetworkPolicy") if one["podSelector"].get("matchLabels") == {NAME: "kvorum"}]
    rules = [rule for one in policies for rule in one.get("ingress", []) if {"port": "http"} in rule["ports"]]
    labels = [selector.get("matchLabels", {}) for rule in rules for peer in rule["from"] for selector in peer.values()]
    assert sorted(",".join(one.values()) for one in labels) == ["kvorum", "monitoring", "traefik"]


def test_gateways_trust_no_proxy():
    [gateways] = eks_objects("Deployment")
    assert {"name": "KVORUM_TRUSTED_PROXIES", "value": ""} in gateways["template"]["spec"]["containers"][0]["env"]
