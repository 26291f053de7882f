"""The pytest fixture in the manual runs as written."""

import os
import re
import sys

from harness import BUILT, ROOT, run


def test_manual_fixture_leaves_nothing(tmp_path):
    page = (ROOT / "docs/testing-applications.md").read_text()
    for name, source in re.findall(r"```python\n# (\w+\.py)\n(.*?)```", page, re.DOTALL):
        (tmp_path / name).write_text(source)
    temporary = tmp_path / "tmp"
    temporary.mkdir()
    variables = {
        "PATH": f"{BUILT}{os.pathsep}{os.environ['PATH']}",
        "PYTHONPATH": str(ROOT / "clients/python/src"),
        "TMPDIR": str(temporary),
        "SYNOD_TLS_CA": "belongs-to-another-cluster",
    }
    assert "1 passed" in run(sys.executable, "-B", "-m", "pytest", "-W", "error", cwd=tmp_path, **variables)
    assert not list(temporary.iterdir())
