#!/usr/bin/env python3
"""Checks every #include "folder/..." under src/ against utils/layers.txt, that the table has no cycle between the
top-level folders, that no folders include each other in a cycle, and that the modules of some folders do not either.

Prints one line for each include that the table does not allow, and for each cycle; exits 1 if there is any.
"""
import pathlib
import posixpath
import re
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent
INCLUDE = re.compile(r'^\s*#\s*include\s+"([^"]+)"')
WITHOUT_CYCLES = ["engine", "request", "upkeep"]
# The includes that are part of a cycle of folders. Remove one when it has left its cycle, and never add one.
KNOWN_CYCLES = {
    "cluster/divergence": {"cluster/membership"},
    "cluster/health": {"cluster/membership"},
    "cluster/membership": {"cluster/divergence", "cluster/health"},
    "ctl": {"ctl/import", "ctl/offline", "ctl/recovery", "ctl/shards"},
    "ctl/import": {"ctl", "ctl/shards"},
    "ctl/offline": {"ctl"},
    "ctl/recovery": {"ctl", "ctl/offline", "ctl/shards"},
    "ctl/shards": {"ctl"},
    "keyspace": {"keyspace/tier", "keyspace/types"},
    "keyspace/tier": {"keyspace", "keyspace/types"},
    "keyspace/types": {"keyspace"},
    "monitoring": {"monitoring/top"},
    "monitoring/top": {"monitoring"},
}


def read_layers(path):
    layers = {}
    for line in path.read_text().splitlines():
        line = line.split("#")[0].strip()
        if line:
            folder, allowed = line.split(":")
            layers[folder.strip()] = allowed.split()
    return layers


def layer_of(path, layers):
    """Returns the row of the closest listed folder above a file, or None."""
    parts = path.split("/")[:-1]
    while parts:
        if "/".join(parts) in layers:
            return "/".join(parts)
        parts.pop()
    return None


def read_modules(folder):
    """Returns the includes between the modules of a folder. A module is a header and its sources: a.cc, a_*.cc."""
    headers = {path.stem for path in folder.rglob("*.h")}
    modules = {}
    for path in sorted([*folder.rglob("*.h"), *folder.rglob("*.cc")]):
        name = path.stem
        while name not in headers and "_" in name:
            name = name.rpartition("_")[0]
        included = modules.setdefault(name if name in headers else path.stem, set())
        for match in filter(None, map(INCLUDE.match, path.read_text().splitlines())):
            if match[1].startswith(folder.name + "/"):
                included.add(pathlib.PurePath(match[1]).stem)
    return modules


def find_cycle(modules):
    """Returns modules that include each other in a cycle, in order, or an empty list."""
    done = set()

    def visit(name, path):
        if name in path:
            return path[path.index(name):]
        if name in done:
            return []
        for included in sorted(modules.get(name, set()) - {name}):
            if cycle := visit(included, path + [name]):
                return cycle
        done.add(name)
        return []

    return next(filter(None, (visit(name, []) for name in modules)), [])


def cycle_problems(includes: dict[str, set[str]], known: dict[str, set[str]]) -> list[str]:
    """Takes the folders that each folder includes, and those of them that may be part of a cycle."""
    reach = {folder: set(included) for folder, included in includes.items()}
    for via in reach:
        for reached in reach.values():
            if via in reached:
                reached |= reach[via]
    found = {(folder, other) for folder, included in includes.items() for other in included - {folder}
             if folder in reach.get(other, ())}
    allowed = {(folder, other) for folder in known.keys() & includes.keys() for other in known[folder]}
    return [*(f"src/{folder}: its include of {other} is part of a cycle of folders"
              for folder, other in sorted(found - allowed)),
            *(f"utils/check_layers.py: {folder} has left its cycle with {other}, so remove it from KNOWN_CYCLES"
              for folder, other in sorted(allowed - found))]


def top_folders(layers):
    return [folder for folder in layers if "/" not in folder]


def upward_rules(layers):
    """Yields a problem for each row that allows a top-level folder which is listed after the row's own."""
    order = top_folders(layers)
    for folder, allowed in layers.items():
        for name in allowed:
            if order.index(name.split("/")[0]) > order.index(folder.split("/")[0]):
                yield f"utils/layers.txt: {folder} may not depend on {name}, which is listed after it"


def check(root=ROOT):
    layers = read_layers(root / "utils" / "layers.txt")
    problems = list(upward_rules(layers))
    src = root / "src"
    includes = {}
    for path in sorted(src.rglob("*")):
        if path.suffix not in (".cc", ".h"):
            continue
        name = str(path.relative_to(src))
        own = layer_of(name, layers)
        if own is None:
            problems.append(f"src/{name}: its folder has no row in utils/layers.txt")
            continue
        for number, line in enumerate(path.read_text().splitlines(), 1):
            match = INCLUDE.match(line)
            if not match:
                continue
            where = f"src/{name}:{number}"
            includes.setdefault(posixpath.dirname(name), set()).add(posixpath.dirname(match[1]))
            if layer_of(match[1], layers) is None:
                problems.append(f'{where}: "{match[1]}" names no folder of utils/layers.txt')
            elif not (src / match[1]).exists():
                problems.append(f'{where}: there is no src/{match[1]}')
            elif not match[1].startswith(tuple(f"{folder}/" for folder in (own, "base", *layers[own]))):
                problems.append(f"{where}: {own} may not include {match[1]}")
    for folder in WITHOUT_CYCLES:
        if cycle := find_cycle(read_modules(src / folder)):
            chain = " -> ".join(cycle + cycle[:1])
            problems.append(f"src/{folder}: modules include each other in a cycle: {chain}")
    return problems + cycle_problems(includes, KNOWN_CYCLES)


if __name__ == "__main__":
    found = check()
    print("\n".join(found), end="\n" if found else "")
    sys.exit(1 if found else 0)
