"""Installs what the example needs into its own folder, and runs it.

With --audit, it runs with-audit.yaml and its third class. Other arguments are passed on to `decree dev`.
"""

import os
import shlex
import shutil
import subprocess
import sys
from importlib import metadata
from pathlib import Path

HERE = Path(__file__).resolve().parent
CHECKOUT = HERE.parent.parent.parent
TOOLS = HERE / ".tools"


def execute(*command: str | Path) -> None:
    print("+", shlex.join(map(str, command)), file=sys.stderr)
    if subprocess.run(command).returncode != 0:
        sys.exit("error: the set-up failed. See the message above.")


def is_installed(requirement: str) -> bool:
    name, version = requirement.split("==")
    return any(found.version == version for found in metadata.distributions(name=name))


def find_python() -> str:
    """This interpreter if it has the requirements, or else one in a virtual environment."""
    requirements = (HERE / "requirements.txt").read_text()
    if all(map(is_installed, requirements.split())):
        return sys.executable
    python, installed = TOOLS / "venv/bin/python", TOOLS / "venv/requirements.txt"
    if not (python.exists() and installed.exists() and installed.read_text() == requirements):
        execute(sys.executable, "-m", "venv", "--clear", TOOLS / "venv")
        execute(python, "-m", "pip", "install", "--quiet", "--only-binary=:all:", "--requirement=requirements.txt")
        installed.write_text(requirements)
    return str(python)


def find_opa() -> str:
    local = TOOLS / "opa/bin/opa"
    if found := shutil.which("opa") or shutil.which(local):
        return str(found)
    if conda := shutil.which("micromamba") or shutil.which("conda"):
        source = ["--override-channels", "--channel=conda-forge"]
        execute(conda, "create", "--quiet", "--yes", "--no-deps", *source, "--prefix", TOOLS / "opa", "opa==1.17.0")
    elif shutil.which("go"):
        execute("go", "build", "-C", CHECKOUT / "e2e/parts/opa", "-o", local, "github.com/open-policy-agent/opa")
    else:
        sys.exit("error: put opa 1.0 or later on PATH, or install micromamba, conda or Go, which can provide it.")
    return str(local)


def find_decree() -> list[str]:
    if found := shutil.which("decree"):
        return [found]
    if not shutil.which("cargo"):
        sys.exit("error: put decree on PATH, or install Rust, which can build it.")
    return ["cargo", "run", "--locked", "--profile=quickstart", "--package=decree-cli", "--"]


def main() -> None:
    os.chdir(HERE)
    decree, opa, python = find_decree(), shlex.quote(find_opa()), shlex.quote(find_python())
    flags = [
        f"--run=rules={opa} run --server --addr=127.0.0.1:{{port}} --log-level=error --skip-version-check policy.rego",
        f"--run=learner={python} learner.py",
        "--agents=learner=2",
        f"--run-upstream=fraud={python} models.py fraud",
        f"--run-upstream=anomaly={python} models.py anomaly",
        f"--run-upstream=payouts={python} payouts.py",
        "--start-timeout=120",
    ]
    if "--audit" in sys.argv:
        sys.argv.remove("--audit")
        flags += ["--filename=with-audit.yaml", f"--run=audit={python} audit.py", "--agents=audit=1"]
    else:
        flags += ["--filename=engine.yaml"]
    os.execvp(decree[0], [*decree, "dev", *flags, *sys.argv[1:]])


if __name__ == "__main__":
    if sys.version_info < (3, 11):  # noqa: UP036
        sys.exit("error: the example needs Python 3.11 or later.")
    main()
