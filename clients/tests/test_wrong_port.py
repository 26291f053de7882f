"""A library that is given the binary port of a node."""

import subprocess

from harness import ENVIRONMENT, PATIENCE
from workload_driver import build


def test_error_names_the_api_port(language, cluster, tmp_path):
    command = build(language, tmp_path / "build")
    env = ENVIRONMENT | {"SYNOD_URLS": f"http://{cluster.endpoints}"}
    ran = subprocess.run(command, env=env, input=b"writes k 1\n", capture_output=True, timeout=PATIENCE, check=False)
    assert f"binary port of synod node 1; its HTTP API is at {cluster.host}:{cluster.api[0]}" in ran.stderr.decode()
