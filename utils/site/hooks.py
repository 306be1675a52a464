"""MkDocs hooks that build the site from Markdown files which are written to be read in the repository.

Each row of a table in docs/README.md becomes a section of the navigation. A page that no row lists fails the build,
unless the README.md of its own folder links to it. The pages may be anywhere in the repository. Links to other
files outside docs lead to the repository's web address, or become plain text if that address is unknown.

The hooks check links and omitted pages themselves, because MkDocs 1.4 of Debian 12 cannot. A warning fails the build.
"""
import json
import logging
import os
import re
import subprocess
import urllib.parse
from pathlib import Path

from mkdocs.plugins import event_priority
from mkdocs.structure.files import File

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
DOCS = ROOT / "docs"
ROW = re.compile(r"^\| ([^|]+) \| (\[.*) \|$", re.M)
LINK = re.compile(r"(!?)\[((?:[^\[\]`]|`[^`]*`)*)\]\(([^)\s]+)\)")
CODE_OR_LINK = re.compile(r"^ *```.*?^ *```|`[^`]*`|" + LINK.pattern, re.M | re.S)

log = logging.getLogger("mkdocs.hooks.kiwi")


def repository_url():
    """Returns the repository's web address from KIWI_REPOSITORY_URL, GitHub Actions or the remote `origin`, or None."""
    if url := os.environ.get("KIWI_REPOSITORY_URL"):
        return url.rstrip("/")
    if name := os.environ.get("GITHUB_REPOSITORY"):
        return f"{os.environ.get('GITHUB_SERVER_URL', 'https://github.com')}/{name}"
    remote = subprocess.run(["git", "-C", ROOT, "remote", "get-url", "origin"], capture_output=True, text=True).stdout
    # The remote may contain a token, which must not be published.
    found = re.fullmatch(r"(?:https://(?:[^/]*@)?|(?:ssh://)?git@)([^/:]+)[/:](.+?)(?:\.git)?/?", remote.strip())
    return found and f"https://{found[1]}/{found[2]}"


def linked_pages(text, folder):
    """Returns {file: title} for the links in `text` that lead to a whole page."""
    return {(folder / target).resolve(): title for _, title, target in LINK.findall(text) if target.endswith(".md")}


def site_path(file):
    return file.relative_to(DOCS if file.is_relative_to(DOCS) else ROOT).as_posix()


REPOSITORY = repository_url()
SECTIONS = {name: linked_pages(cell, DOCS) for name, cell in ROW.findall((DOCS / "README.md").read_text())}
PAGES = {file: name for name, pages in SECTIONS.items() for file in pages}
# The pages that only the index of their folder lists, such as the decisions.
INDEXED = {file: name for index, name in PAGES.items() if index.name == "README.md"
           for file in linked_pages(index.read_text(), index.parent) if file.parent == index.parent}


def on_config(config):
    config.nav = [{"Home": "README.md"}]
    for name, pages in SECTIONS.items():
        config.nav.append({name: [{title: site_path(file)} for file, title in pages.items()]})
    if REPOSITORY:
        config.nav.append({"Source": REPOSITORY})
    else:
        log.info("Links to source files become plain text. Set KIWI_REPOSITORY_URL to keep them.")
    # The anchors are those of GitHub, which utils/check_links.py also expects.
    config.mdx_configs["toc"]["slugify"] = lambda title, _: re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")


def on_files(files, config):
    for file in sorted(set(DOCS.rglob("*.md")) - {DOCS / "README.md", *PAGES, *INDEXED}):
        log.warning("%s: docs/README.md does not list this page", file.relative_to(ROOT))
    for name in ("site.css", "site.js"):
        files.append(File(name, HERE, config.site_dir, False))
    for file in PAGES:
        if not file.is_relative_to(DOCS):
            files.append(File(site_path(file), ROOT, config.site_dir, False))
    return files


def adapt_lists(markdown):
    """Gives lists the blank line before them, and nested lists the four spaces, that only Python-Markdown needs."""
    parts = re.split(r"(^ *```.*?^ *```)", markdown, flags=re.M | re.S)
    for i in range(0, len(parts), 2):
        parts[i] = re.sub(r"^(?!- |\d+\. )(\S.*\n)(?=- |1\. )", r"\1\n", parts[i], flags=re.M)
        parts[i] = re.sub(r"^ {2,3}(?=- |\d\. )", "    ", parts[i], flags=re.M)
    return "".join(parts)


def on_page_markdown(markdown, page, **_):
    source = Path(page.file.abs_src_path).resolve()

    def rewrite(match):
        image, text, link = match.groups()
        if link is None or urllib.parse.urlsplit(link).scheme or link.startswith("#"):
            return match[0]
        path, mark, anchor = link.partition("#")
        target = (source.parent / path).resolve()
        if not target.exists() or not target.is_relative_to(ROOT):
            log.warning("%s: %s does not exist", source.relative_to(ROOT), link)
            return text
        if target in PAGES or (target.is_relative_to(DOCS) and target.is_file()):
            path = os.path.relpath(site_path(target), Path(page.file.src_uri).parent)
            return f"{image}[{text}]({path}{mark}{anchor})"
        return f"[{text}]({REPOSITORY}/blob/HEAD/{target.relative_to(ROOT)}{mark}{anchor})" if REPOSITORY else text

    return CODE_OR_LINK.sub(rewrite, adapt_lists(markdown))


def on_page_content(html, **_):
    """Removes the backslash that GitHub needs before a `|` in a table, and that Python-Markdown leaves in code."""
    return re.sub(r"<td.*?</td>", lambda cell: cell[0].replace("\\|", "|"), html)


def trim_search_index(index_file):
    """Removes the internals and the changelog from the search, where they would outrank the guides."""
    hidden = {site_path(file).removesuffix(".md") + ".html" for file, name in (PAGES | INDEXED).items()
              if file.name != "README.md" and (name == "Internals" or file.name == "CHANGELOG.md")}
    index = json.loads(index_file.read_text())
    index["docs"] = [entry for entry in index["docs"] if entry["location"].partition("#")[0] not in hidden]
    index_file.write_text(json.dumps(index))


def check_anchors(site):
    pages = {file: file.read_text() for file in site.rglob("*.html")}
    for file, html in pages.items():
        for path, anchor in set(re.findall(r'href="([^":#]*)#([^"]+)"', html)):
            if f'id="{anchor}"' not in pages.get((file.parent / path).resolve() if path else file, ""):
                log.warning("%s: %s#%s does not exist", file.relative_to(site), path, anchor)


# The search plugin must have written its index by then.
@event_priority(-100)
def on_post_build(config):
    site = Path(config.site_dir).resolve()
    trim_search_index(site / "search" / "search_index.json")
    check_anchors(site)
