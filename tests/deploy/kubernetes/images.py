"""Assembles container images from programs of this machine, which takes seconds and needs no registry."""
import hashlib
import json
import os
import pathlib
import re
import subprocess
import sys
import sysconfig
import tarfile

# The chart's scripts may use the programs of these packages, because the image of the Containerfile has them all.
PACKAGES = ["bash", "coreutils", "curl", "dash", "findutils", "grep", "mawk", "sed"]
USERS = "root:x:0:0::/:/bin/sh\nkiwi:x:999:999::/data:/bin/sh\n"


def _output(*command):
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def _libraries(programs):
    return {path: path for path in ("/etc/ld.so.cache", *re.findall(r"(/\S+) \(0x", _output("ldd", *programs)))}


def kiwi_files(source, build, scratch):
    """Returns the files of Kiwi's image, as a dict from their paths in the image to their paths on this machine."""
    tools = re.findall(r"^(?:/usr)?/bin/.+", _output("dpkg", "--listfiles", *PACKAGES), re.M)
    files = {f"{folder}/{os.path.basename(tool)}": tool for tool in tools for folder in ("/bin", "/usr/bin")}
    files["/usr/bin/awk"] = "/usr/bin/mawk"
    for name in ("kiwi-server", "kiwi-ctl"):
        subprocess.run(["strip", "--strip-debug", "-o", scratch / name, build / "src" / name], check=True)
        files[f"/usr/bin/{name}"] = scratch / name
    (scratch / "passwd").write_text(USERS)
    wrappers = {f"/usr/local/bin/{path.name}": path for path in (source / "utils/deploy/image").glob("*")}
    return files | _libraries(set(files.values())) | wrappers | {"/etc/passwd": scratch / "passwd"}


def python_files():
    """Returns the files of an image with Python and its standard library."""
    library = pathlib.Path(sysconfig.get_path("stdlib"))
    files = {str(path): path for path in library.rglob("*") if path.suffix in (".py", ".so") and path.is_file()}
    return files | _libraries([sys.executable, *library.glob("lib-dynload/*")]) | {"/usr/bin/python3": sys.executable}


def write_archive(archive, repository, files):
    """Writes an image in the format of `docker save`. Returns its name, whose tag follows from the content."""
    layer, config, manifest = (archive.with_name(name) for name in ("layer.tar", "config.json", "manifest.json"))
    with tarfile.open(layer, "w") as tar:
        for inside, outside in sorted(files.items()):
            entry, status = tarfile.TarInfo(inside[1:]), os.stat(outside)
            entry.size, entry.mode = status.st_size, 0o755
            with open(outside, "rb") as file:
                tar.addfile(entry, file)
    digest = hashlib.sha256(layer.read_bytes()).hexdigest()
    name = f"{repository}:h{digest[:12]}"
    config.write_text(json.dumps({
        "architecture": _output("dpkg", "--print-architecture").strip(), "os": "linux",
        "config": {"Env": ["PATH=/usr/local/bin:/usr/bin", "KIWI_RUNTIME_CONTAINER=yes"], "WorkingDir": "/data"},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]}}))
    manifest.write_text(json.dumps([{"Config": config.name, "RepoTags": [name], "Layers": [layer.name]}]))
    with tarfile.open(archive, "w") as tar:
        for path in (manifest, config, layer):
            tar.add(path, path.name)
    return name
