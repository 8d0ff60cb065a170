"""The `helm install` commands of docs/operating/aws.md. CHARTS names a directory with the unpacked charts."""

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/operating/aws.md").read_text().replace("\\\n", " ")
INSTALLS = {words[3]: words for words in map(shlex.split, re.findall(r"^helm install .*", PAGE, re.MULTILINE))}
TEMPLATE = (ROOT / "infra/cloudformation/kvorum.yaml").read_text()
KUBERNETES = re.search(r'KubernetesVersion:.*?Default: "(.*?)"', TEMPLATE, re.DOTALL)[1]

needs_charts = pytest.mark.skipif("CHARTS" not in os.environ, reason="CHARTS is not set; see docs/internals/testing.md")


def values_of(chart, flag):
    words = INSTALLS[chart]
    return [words[at + 1] for at, word in enumerate(words) if word == flag]


def render(chart, settings):
    folder = Path(os.environ["CHARTS"], chart)
    assert [yaml.safe_load((folder / "Chart.yaml").read_text())["version"]] == values_of(chart, "--version")
    command = ["helm", "template", INSTALLS[chart][2], folder, "-n", *values_of(chart, "-n")]
    command += ["--kube-version", KUBERNETES, *(f"--set={setting}" for setting in settings)]
    text = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
    # Secrets hold random passwords, which differ in every rendering.
    return [one for one in yaml.load_all(text, yaml.CBaseLoader) if one and one["kind"] != "Secret"]


def test_every_chart_is_pinned():
    assert INSTALLS
    for chart in INSTALLS:
        assert re.fullmatch(r"v?\d+\.\d+\.\d+", "".join(values_of(chart, "--version"))), chart


def test_traefik_listens_on_the_node_ports_of_the_load_balancer():
    http, https = re.findall(r"^ +Port: (30\d{3})$", TEMPLATE, re.MULTILINE)
    wanted = {"service.spec.type=NodePort", f"ports.web.nodePort={http}", f"ports.websecure.nodePort={https}"}
    assert wanted <= set(values_of("traefik", "--set"))


@needs_charts
@pytest.mark.parametrize("chart", INSTALLS)
def test_every_value_has_an_effect_and_no_chart_creates_a_load_balancer(chart):
    settings = values_of(chart, "--set")
    objects = render(chart, settings)
    assert "LoadBalancer" not in [one["spec"].get("type") for one in objects if one["kind"] == "Service"]
    assert render(chart, settings) == objects, "renderings differ, so comparing them shows nothing"
    for setting in settings:
        others = [other for other in settings if other != setting]
        assert render(chart, others) != objects, f"{chart} ignores {setting}"


@needs_charts
def test_cluster_autoscaler_has_the_minor_version_of_kubernetes():
    objects = render("cluster-autoscaler", values_of("cluster-autoscaler", "--set"))
    [pod] = [one["spec"]["template"]["spec"] for one in objects if one["kind"] == "Deployment"]
    assert f":v{KUBERNETES}." in pod["containers"][0]["image"]
