"""Checks that the links in Markdown files lead to files and headings that exist."""
import re

CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.M | re.S)
CODE_SPAN = re.compile(r"`[^`]*`")
LINK = re.compile(r"\]\(([^)\s]+)\)")
HEADING = re.compile(r"^#+ +(.*)", re.M)
# Comments and prose also name files by their path from the root of the repository.
PATH = re.compile(r"(?<![\w/.\"-])(?:conf|deps|docs|src|tcl-compat|tests|utils)/[\w/.-]+\.(?:cc|h|md|py|sh|txt|yml)\b")


def anchors(markdown):
    """Returns the anchors that GitHub gives to the headings of a document."""
    headings = HEADING.findall(CODE_BLOCK.sub("", markdown))
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def broken_links(document):
    for link in LINK.findall(CODE_SPAN.sub("", CODE_BLOCK.sub("", document.read_text()))):
        if re.match(r"[a-z]+:", link):
            continue
        path, _, anchor = link.partition("#")
        target = document.parent / path if path else document
        if not target.exists() or (anchor and target.suffix == ".md" and anchor not in anchors(target.read_text())):
            yield link


def check(root, names):
    """Returns a line for each broken link or path in the files `names`, which are relative to `root`."""
    problems = []
    for name in names:
        broken = {path for path in PATH.findall((root / name).read_text()) if not (root / path).exists()}
        if name.endswith(".md"):
            broken.update(broken_links(root / name))
        problems += [f"{name}: {link} does not exist" for link in sorted(broken)]
    return problems
