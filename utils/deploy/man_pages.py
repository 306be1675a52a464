#!/usr/bin/env python3
"""Writes the manual pages from what the programs print. Usage: man_pages.py PROGRAM_FOLDER OUTPUT_FOLDER"""
import datetime
import os
import pathlib
import re
import subprocess
import sys
import time

PAGES = {"kiwi-server.1": "replicated data store that speaks the Redis protocol",
         "kiwi-ctl.1": "operate a Kiwi cluster",
         "kiwi.conf.5": "options of kiwi-server"}
CONF_INTRO = """The service reads /etc/kiwi/kiwi.conf. Each option stands under its [section], as "name = value". A file
in the form of redis.conf works as well. The environment overrides the file, and the command line overrides both.
This page shows the built-in defaults. CONFIG SET can change the options marked (live)."""


def output(*command):
    return subprocess.check_output(command, text=True)


def escape(text):
    """Returns lines of text in which roff finds no commands."""
    text = text.replace("\\", r"\e").replace("-", r"\-").replace("'", r"\(aq")
    text = re.sub(r"[^\x00-\x7f]", lambda match: rf"\[u{ord(match[0]):04X}]", text)
    return re.sub(r"^\.", r"\\&.", text, flags=re.M)


def item(term, meaning):
    return f".TP\n\\fB{escape(term)}\\fR\n{escape(meaning)}".rstrip()


def convert_help(text):
    """Yields roff for a help text, whose indented lines are terms with their meanings."""
    for line in re.sub(r"\n {10,}", "  ", text).splitlines():
        if line.startswith("  "):
            term, _, meaning = line.strip().partition("  ")
            yield item(term, re.sub(" +", " ", meaning.strip()))
        elif line:
            yield f".PP\n{escape(line)}"


def describe_commands(program, *words):
    """Yields roff for the help of a command, and then for that of each of its subcommands."""
    text = output(program, *words, "--help")
    if words:
        text = text[:text.rindex("kiwi-ctl --help lists")]  # The page begins with the global flags.
        yield f".SS {escape(' '.join(words))}"
    yield from convert_help(text)
    groups = re.findall(r"\n\n(?!Options|Positionals)[A-Z][a-z ]*:((?:\n  .*)+)", text)
    for name in re.findall(r"^  (\w[\w-]*)", "".join(groups), re.M):
        yield from describe_commands(program, *words, name)


def describe_options(server):
    yield escape(CONF_INTRO)
    for block in output(server, "--print-config").split("\n\n")[1:]:
        *comments, last = block.strip().splitlines()
        if comments:
            yield item(last.strip(), "\n".join(line.removeprefix("# ") for line in comments))
        else:
            yield f".SS {escape(last.removeprefix('# '))}"


def main(programs, folder):
    server = programs / "kiwi-server"
    version = output(server, "--version").split()[1]
    date = datetime.datetime.fromtimestamp(int(os.environ.get("SOURCE_DATE_EPOCH", time.time())), datetime.UTC).date()
    bodies = {"kiwi-server.1": describe_commands(server), "kiwi-ctl.1": describe_commands(programs / "kiwi-ctl"),
              "kiwi.conf.5": describe_options(server)}
    folder.mkdir(parents=True, exist_ok=True)
    for page, summary in PAGES.items():
        name, section = page.rsplit(".", 1)
        others = ", ".join(f"{other[:-2]}({other[-1]})" for other in PAGES if other != page)
        lines = [f'.TH {escape(name.upper())} {section} {date} "Kiwi {version}"', ".nh", ".ad l",
                 ".SH NAME", rf"{escape(name)} \- {summary}", ".SH DESCRIPTION", *bodies[page],
                 ".SH SEE ALSO", escape(f"{others}, and the guides in /usr/share/doc/kiwi/docs")]
        (folder / page).write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*map(pathlib.Path, sys.argv[1:]))
