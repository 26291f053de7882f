"""A node for each file of tests, and the driver of each client."""

import contextlib
import sys

import pytest
from harness import CLIENTS, ROOT, Cluster, Driver, build

sys.path.insert(0, str(ROOT / "clients/python/src"))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("plain"), size=1) as cluster:
        cluster.start_all()
        yield cluster


@pytest.fixture(scope="module", params=CLIENTS)
def language(request):
    return request.param


@pytest.fixture(scope="module")
def command(language, tmp_path_factory):
    return build(language, tmp_path_factory.mktemp(language))


@pytest.fixture
def start(command, cluster):
    with contextlib.ExitStack() as drivers:
        yield lambda urls=None, **options: drivers.enter_context(Driver(command, urls or cluster.urls(), **options))


@pytest.fixture
def key(request, language):
    return f"{language}/{request.function.__name__}"
