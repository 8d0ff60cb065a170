"""The deployments size a node by its container's memory limit alone."""

from pathlib import Path

ROOT = Path(__file__).parents[2]
SETTINGS = ["KVORUM_INDEX_LIMIT", "KVORUM_CLIENT_BUFFER_LIMIT", "KVORUM_VALUE_CACHE"]


def test_no_deployment_overrides_the_shares_of_the_memory_limit():
    files = [ROOT / "docker-compose.yml", ROOT / "scripts/docker.sh", *(ROOT / "k8s").rglob("*.yaml")]
    assert [file for file in files if any(name in file.read_text() for name in SETTINGS)] == []
