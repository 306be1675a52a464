"""Finds the commands of a document, and compares their output with the output that it shows."""
import os
import re
import subprocess

PROMPT = "Type yes to continue: "


def pattern(line):
    """Returns a pattern for a whole line. `…` stands for any text, including none."""
    parts = [r"\s+".join(map(re.escape, part.split())) for part in line.split("…")]
    return r"^\s*" + r".*".join(parts) + r"\s*$"


def shows(output, lines):
    """Returns true if the output has each of the lines."""
    return all(re.search(pattern(line), output, re.M) for line in lines)


def run_as_shown(words, shown, **options):
    """Runs a command, on a terminal if the lines `shown` answer a prompt. The CompletedProcess has all its output."""
    options |= {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True, "check": False}
    if PROMPT + "yes" not in shown:
        return subprocess.run(words, stdin=subprocess.DEVNULL, **options)
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, b"yes\n")
        done = subprocess.run(words, stdin=terminal, **options)
        done.stdout = done.stdout.replace(PROMPT, PROMPT + "yes\n")  # The terminal would echo the answer.
        return done
    finally:
        os.close(keyboard)
        os.close(terminal)


def steps(text):
    """Returns the console blocks as [(section, command, [lines shown])]."""
    found, section = [], ""
    for title, block in re.findall(r"^#+ (.*?)$|^```console\n(.*?)^```$", text, re.S | re.M):
        section = title or section
        if re.match(r"node\d\$ ", block):  # Procedures for several machines have drills of their own.
            continue
        for line in block.splitlines():
            if line.startswith("$ "):
                found.append((section, line[2:], []))
            else:
                found[-1][2].append(line)
    return found


def headings(page, *titles):
    """Returns `titles`, which must be headings of the file `page`.

    Call this at the top level of a module, so that `make check` notices a renamed heading while it collects the tests.
    """
    missing = set(titles) - set(re.findall(r"^#+ (.*)$", page.read_text(), re.M))
    assert not missing, f"{page} has no headings {sorted(missing)}"
    return titles


def section(page, title):
    """Returns the text under the heading `title` of the file `page`, with its subsections.

    Call this at the top level of a module, as `headings`.
    """
    text = page.read_text()
    found = [match for match in re.finditer(r"^```.*?^```$|^(#+) (.*?)$", text, re.S | re.M) if match[1]]
    heading = next((match for match in found if match[2] == title), None)
    assert heading, f"{page} has no heading {title}"
    ends = [match.start() for match in found if match.start() > heading.start() and len(match[1]) <= len(heading[1])]
    return text[heading.start():min(ends, default=len(text))]
