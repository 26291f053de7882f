"""A team needs only `own=PREFIX`: each example of the manual works for such a user, with its names below the prefix."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness import BUILT, PATIENCE, ROOT, Cluster, run, wait_for
from test_packages import NEW_CLIENT, example, next_line, running

# What each example prints first. The others print nothing.
FIRST_LINES = {"A first program": "blue", "Watching keys": "jobs/1 new", "Mirroring many keys": "servers"}
FIRST_LINES |= {"asyncio": "blue", "Errors": "paid"}
SECTIONS = (ROOT / "docs/libraries.md").read_text().split("\n## ")[1:]
EXAMPLES = [(it.split("\n")[0], language) for it in SECTIONS for language in re.findall(r"```(\w+)\n", it)]


class Team:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        admin = cluster.directory / "certs/user-admin"
        self.variables = {"SYNOD_URLS": cluster.urls(scheme="https"), "SYNOD_TLS_CA": str(admin / "ca.crt")}
        self.admin = self.variables | {
            "SYNOD_TLS_CERT": str(admin / "tls.crt"),
            "SYNOD_TLS_KEY": str(admin / "tls.key"),
        }
        self.variables["SYNOD_SECRET"] = self.as_admin("user", "add", "team", "own=team/").strip()

    def as_admin(self, *words: str) -> str:
        return run(BUILT / "synod", "--endpoints", self.cluster.endpoints, "--timeout=60s", *words, **self.admin)


@pytest.fixture(scope="module")
def team(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Team]:
    with Cluster(tmp_path_factory.mktemp("team"), size=1) as cluster:
        cluster.secure()
        cluster.start(0)
        yield Team(cluster)


def below_the_prefix(section: str, language: str) -> str:
    code = example(section, language)
    if section == "Errors":
        code = f"from synod import If, Op\norder, amount = 7, 1\n{code}print(client.get(mark).key)\n"
    if section not in ("A first program", "asyncio"):
        code = NEW_CLIENT[language] + code
    return re.sub(r"""(["'])(config|invoices|jobs/|svc/|paid/|balance)""", r"\1team/\2", code)


@pytest.mark.parametrize(("section", "language"), [it for it in EXAMPLES if it[0] != "Locks and leases"])
def test_example(section: str, language: str, team: Team, tmp_path: Path) -> None:
    with running(below_the_prefix(section, language), language, team.cluster, tmp_path, **team.variables) as program:
        assert FIRST_LINES[section] in next_line(program)


@pytest.mark.parametrize("has_prefix", [True, False])
@pytest.mark.parametrize("language", NEW_CLIENT)
def test_lease(language: str, has_prefix: bool, team: Team, tmp_path: Path) -> None:
    code = below_the_prefix("Locks and leases", language)
    if not has_prefix:
        code, count = re.subn(r""", prefix[=:] ?["']team/svc/["']|(?<=")team/svc/(?=")""", "", code)
        assert count == 1
    with running(code, language, team.cluster, tmp_path, **team.variables) as program:
        wait_for("the server is registered", lambda: program.poll() is not None or team.as_admin("list", "team/svc/"))
        assert program.poll() is None
        [lease] = re.findall(r"^team/\S+", team.as_admin("lease", "list", "team/"), re.MULTILINE)
        team.as_admin("lease", "revoke", lease)
        assert program.wait(PATIENCE) == 0
