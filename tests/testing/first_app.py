"""Reads the settings of examples/first_app without Compose. tests/deploy/example_test.py checks the result."""
import re

from testing import paths
from testing.documents import section

FOLDER = paths.ROOT / "examples" / "first_app"
TUTORIAL = section(paths.ROOT / "docs" / "guides" / "start.md", "Your first application")


def variables():
    """Returns the variables of the example's .env."""
    return dict(re.findall(r"^export (\w+)=(.*)$", (FOLDER / ".env").read_text(), re.M))


def node_environments():
    """Returns the environment of each node, by the name of its service."""
    environments = {}
    for file, name in re.findall(r"extends: {file: (\S+), service: (kiwi\d)}", (FOLDER / "compose.yaml").read_text()):
        text = re.sub(r"\${(\w+)(:\?.*?)?}", lambda m: variables()[m[1]], (FOLDER / file).read_text())
        shared = re.search(r"^x-options:.*?\n\n", text, re.M | re.S)[0]
        own = re.search(rf"^  {name}:.*?environment: {{(.*?)}}", text, re.M | re.S)[1]
        pairs = re.findall(r"^  (\w+): (.*)$", shared, re.M) + re.findall(r"(\w+): (\w+)", own)
        environments[name] = {variable: value.strip('"') for variable, value in pairs}
    return environments
