#!/usr/bin/env bash
# Checks k8s/ and infra/ without a Kubernetes and without AWS: `just deploy-check`. Needs kubectl, helm,
# terraform, promtool and Python, and installs the tools of deploy/requirements.txt below target/.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

venv="${CARGO_TARGET_DIR:-target}/deploy-venv"
scratch="$(mktemp -d)"
trap 'rm -rf "$scratch"' EXIT
export PYTHONDONTWRITEBYTECODE=1
# Only moto is asked: the AWS SDK must not look for an instance's credentials.
export AWS_EC2_METADATA_DISABLED=true
plan=infra/terraform/aws/modules/plan

# step NAME COMMAND...: runs a command under a heading.
step() {
    printf '\n=== %s\n' "$1"
    "${@:2}"
}

# pip takes many minutes to find versions that go together; uv takes seconds.
install_tools() {
    [[ -x "$venv/bin/uv" ]] || { python3 -m venv "$venv" && "$venv/bin/pip" install --quiet uv; }
    VIRTUAL_ENV="$venv" "$venv/bin/uv" pip install --quiet --requirement deploy/requirements.txt
    PATH="$(realpath "$venv")/bin:$PATH"
}

# Each place as it would be applied, by the oldest and a recent version that it is meant for.
check_manifests() {
    local place rendered version
    mkdir "$scratch/k8s"
    for place in manifests/kv overlays/minikube overlays/eks; do
        rendered="$scratch/k8s/${place//\//-}.yaml"
        kubectl kustomize "k8s/$place" >"$rendered"
        for version in 1.30 1.37; do
            printf '%s: ' "$place"
            python deploy/validate.py "$version" <"$rendered"
        done
    done
    k8s/components/monitoring/update-rules.sh --check
    python -c 'import sys, yaml; yaml.safe_dump(yaml.safe_load(sys.stdin)["spec"], sys.stdout)' \
        <k8s/components/monitoring/prometheusrule-kv-pods.yaml >"$scratch/rules.yaml"
    promtool check rules "$scratch/rules.yaml"
}

# The project's own charts. checkov scans the rendered objects with the manifests.
check_charts() {
    local chart rendered version
    for chart in deploy/helm/*; do
        rendered="$scratch/k8s/${chart//\//-}.yaml"
        helm lint --strict "$chart"
        for version in 1.30 1.37; do
            helm template kvorum "$chart" --namespace kvorum --include-crds --kube-version "$version" >"$rendered"
            printf '%s: ' "$chart"
            python deploy/validate.py "$version" <"$rendered"
        done
    done
}

# What needs the provider for AWS, such as `terraform validate`, is left to whoever applies it.
check_terraform() {
    terraform fmt -check -recursive -diff infra/terraform
    TF_DATA_DIR="$scratch/terraform" terraform -chdir="$plan" init -backend=false >/dev/null
    TF_DATA_DIR="$scratch/terraform" terraform -chdir="$plan" test
}

check_cloudformation() {
    cfn-lint infra/cloudformation/kvorum.yaml
    pytest --quiet -p no:cacheprovider infra/cloudformation
}

step "tools" install_tools
step "manifests" check_manifests
step "charts" check_charts
step "Terraform" check_terraform
step "CloudFormation" check_cloudformation
step "egress, proxies, creation order, Compose, third-party charts" pytest --quiet -rs -p no:cacheprovider deploy/tests
step "unsafe settings" checkov --config-file deploy/checkov.yaml --directory "$scratch/k8s" --directory infra
