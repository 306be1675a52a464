"""Installs the npm packages that the client tests and the benchmark use."""
import fcntl
import shutil
import subprocess

from testing import paths

CLIENTS = paths.ROOT / "tests" / "integration" / "clients"


def install_client_packages():
    """Installs the packages of package-lock.json into the build folder, and returns their folder."""
    folder = paths.build_dir / "clients"
    folder.mkdir(exist_ok=True)
    stamp = folder / "node_modules" / ".installed"
    # npm leaves out optional packages that do not support the running Node.js.
    wanted = subprocess.check_output(["node", "--version"], text=True) + (CLIENTS / "package-lock.json").read_text()
    with open(folder / "install.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # Each xdist worker calls this function.
        if not stamp.is_file() or stamp.read_text() != wanted:
            for name in ("package.json", "package-lock.json"):
                shutil.copy(CLIENTS / name, folder)
            subprocess.run(["npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts"], cwd=folder, check=True)
            stamp.write_text(wanted)
    return stamp.parent
