"""Runs mypy on the Python files outside the tests. Its settings are in pyproject.toml."""
import os
import posixpath
import subprocess
import sys
from pathlib import Path

# These files predate the check. Remove one once it has annotations, and never add one.
UNTYPED = """
    docs/grafana/dashboards.py examples/demo/application.py examples/demo/cluster.py examples/demo/demo.py
    examples/demo/figures.py examples/demo/job.py examples/demo/shell.py examples/first_app/shop.py
    examples/mirror_sqlite.py utils/check.py utils/check_clang.py utils/check_layers.py utils/check_links.py
    utils/coverage.py utils/deploy/man_pages.py utils/fuzz.py utils/generate_reference.py utils/list_redis_options.py
    utils/site/hooks.py utils/verify.py
""".split()


def is_test(name: str) -> bool:
    return name.startswith(("tests/", "tcl-compat/")) or name.endswith("_test.py") or name == "conftest.py"


def check(root: Path, names: list[str]) -> list[str]:
    """Takes the names of all files below `root`, and returns the problems."""
    typed = [name for name in names if name.endswith(".py") and not is_test(name) and name not in UNTYPED]
    problems = []
    # Each folder gets its own run, because scripts in different folders may have the same name.
    for folder in sorted({posixpath.dirname(name) for name in typed}):
        scripts = [name for name in typed if posixpath.dirname(name) == folder]
        done = subprocess.run([sys.executable, "-m", "mypy", *scripts], cwd=root, capture_output=True, text=True,
                              env=os.environ | {"MYPYPATH": "tests"})
        if done.returncode != 0:
            problems.append(done.stdout + done.stderr)
    return problems
