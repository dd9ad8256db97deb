#!/usr/bin/env python3
"""Finds tests that need a Debian package without declaring it. Run it as root.

    prerequisites.py check COMMAND...
    prerequisites.py without PACKAGE[,PACKAGE...] COMMAND...

`check` runs a test command, and notes which test opens a program or plug-in of which package. It
then repeats each such test without that package. A test that declares the package is ignored at
once, so the repetition is quick. A test that fails has an undeclared prerequisite.

`without` runs a command as if the packages, and all that depend on them, were not installed. The
files are hidden only in the command's mount namespace.

Sources: fanotify(7), dpkg-query(1); Linux, Documentation/filesystems/overlayfs.rst.
"""

import ctypes
import os
import re
import select
import stat
import struct
import subprocess
import sys
import tempfile
from collections import defaultdict
from dataclasses import dataclass
from functools import cache
from pathlib import Path

# The harness sets this variable for the process of each test.
TEST_VARIABLE = "HAVRE_TEST_MISSING_FILE"
# Rust needs a linker, so every machine that runs the tests has this package.
LINKER = "gcc"
PROGRAM_OR_PLUG_IN = re.compile(r"/s?bin/[^/]+$|^/usr/lib/(?![^/]+-linux-gnu/[^/]+$).+/.+\.so$")
# Source: Linux, include/uapi/linux/fanotify.h.
FAN_CLOEXEC, FAN_CLASS_CONTENT, FAN_UNLIMITED_MARKS = 0x1, 0x4, 0x20
FAN_MARK_ADD, FAN_OPEN_PERM, FAN_ALLOW = 0x1, 0x10000, 0x1
EVENT = struct.Struct("IBBHQii")


@dataclass(frozen=True)
class Package:
    is_basic: bool
    # The package's own name, and the names that it provides.
    names: frozenset[str]
    # One of the names in each set must be installed.
    needs: tuple[frozenset[str], ...]
    list_file: Path

    def files(self) -> list[str]:
        """Returns the paths below /usr, into which /bin and /lib are merged."""
        listed = self.list_file.read_text(errors="surrogateescape").splitlines()
        merged = (re.sub(r"^/(s?bin|lib)/", r"/usr/\1/", path) for path in listed)
        return [path for path in merged if path.startswith("/usr/")]


@dataclass(frozen=True, order=True)
class TestProgram:
    path: str
    directory: str
    environment: tuple[str, ...]


Uses = dict[tuple[str, TestProgram], set[str]]


@cache
def installed() -> dict[str, Package]:
    def names(text: str) -> frozenset[str]:
        return frozenset(re.findall(r"(?:^|[,|])\s*([a-z0-9][a-z0-9+.-]*)", text))

    fields = "db:Status-Status Package binary:Package Priority Essential Provides Depends Pre-Depends"
    layout = "\t".join(f"${{{field}}}" for field in fields.split()) + "\n"
    packages = {}
    for line in subprocess.check_output(["dpkg-query", "-Wf", layout], text=True).splitlines():
        status, name, binary, priority, essential, provides, *depends = line.split("\t")
        if status == "installed":
            packages[name] = Package(
                is_basic=priority == "required" or essential == "yes" or name == LINKER,
                names=names(provides) | {name},
                needs=tuple(names(need) for need in ",".join(depends).split(",") if need),
                list_file=Path(f"/var/lib/dpkg/info/{binary}.list"),
            )
    return packages


def with_dependents(removed: set[str]) -> set[str]:
    left = {name: package for name, package in installed().items() if name not in removed}
    offered = {name for package in left.values() for name in package.names}
    broken = {name for name, it in left.items() if any(map(offered.isdisjoint, it.needs))}
    return with_dependents(removed | broken) if broken else removed


def optional_packages() -> set[str]:
    """Returns the packages that a minimal system with a linker lacks."""
    optional = {name for name, package in installed().items() if not package.is_basic}
    due = list(installed().keys() - optional)
    while due:
        # Any package that provides a needed name, such as awk, may stand in for another.
        wanted = {name for it in installed()[due.pop()].needs for name in it}
        needed = {name for name in optional if installed()[name].names & wanted}
        optional -= needed
        due += needed
    return optional


def run_without(packages: set[str], command: list[str], program: TestProgram | None = None) -> int:
    with tempfile.TemporaryDirectory() as layer:
        os.chmod(layer, 0o755)
        for package in with_dependents(packages & installed().keys()):
            for path in installed()[package].files():
                whiteout = Path(layer, path.removeprefix("/usr/"))
                if PROGRAM_OR_PLUG_IN.search(path) and os.path.isfile(path) and not whiteout.exists():
                    whiteout.parent.mkdir(parents=True, exist_ok=True)
                    os.mknod(whiteout, stat.S_IFCHR, 0)
        hide = f'mount -t overlay -o "lowerdir=$0:/usr" hidden /usr && unset CI {TEST_VARIABLE}'
        return subprocess.call(
            ["unshare", "--mount", "sh", "-c", f'{hide} && exec "$@"', layer, *command],
            cwd=program.directory if program else None,
            env=dict(it.split("=", 1) for it in program.environment) if program else None,
        )


def test_of(pid: int) -> tuple[TestProgram, str] | None:
    """Returns the test that has started a process, if that test descends from this process."""
    test = None
    try:
        while pid != os.getpid():
            process = Path(f"/proc/{pid}")
            name, rest = (process / "stat").read_bytes().rsplit(b")", 1)
            # Cargo puts a hash into the name of a test program.
            if re.search(rb"-[0-9a-f]*$", name):
                words = os.fsdecode((process / "cmdline").read_bytes()).split("\0")
                test = (process, words[2]) if words[1:2] == ["--exact"] else test
            pid = int(rest.split()[1])
        if not test:
            return None
        variables = os.fsdecode((test[0] / "environ").read_bytes()).split("\0")
        kept = tuple(it for it in variables if "=" in it and not it.startswith(TEST_VARIABLE))
        return TestProgram(os.readlink(test[0] / "exe"), os.readlink(test[0] / "cwd"), kept), test[1]
    except OSError:
        return None


def observe(command: list[str]) -> tuple[int, Uses]:
    """Runs the tests. Returns their exit code, and the tests that have used each package."""
    libc = ctypes.CDLL(None, use_errno=True)
    watch = libc.fanotify_init(FAN_CLOEXEC | FAN_CLASS_CONTENT | FAN_UNLIMITED_MARKS, os.O_RDONLY)
    if watch < 0:
        sys.exit(f"cannot watch the programs ({os.strerror(ctypes.get_errno())}): run this as root")
    # Each watched `open` waits for this process, so the command starts through a basic program.
    start = ["env", *command]
    owners = {}
    for package in optional_packages():
        for path in filter(PROGRAM_OR_PLUG_IN.search, installed()[package].files()):
            if os.path.isfile(path) and not os.path.islink(path):
                owners[os.stat(path).st_ino] = package
                mask = ctypes.c_uint64(FAN_OPEN_PERM)
                libc.fanotify_mark(watch, FAN_MARK_ADD, mask, -1, os.fsencode(path))
    tests = subprocess.Popen(start)
    os.nice(-10)
    uses: Uses = defaultdict(set)
    try:
        while tests.poll() is None:
            if not select.select([watch], [], [], 0.2)[0]:
                continue
            for *_, file, pid in EVENT.iter_unpack(os.read(watch, EVENT.size * 64)):
                if test := test_of(pid):
                    uses[owners[os.fstat(file).st_ino], test[0]].add(test[1])
                # The reply fails if the process was killed meanwhile.
                libc.write(watch, struct.pack("iI", file, FAN_ALLOW), 8)
                os.close(file)
    finally:
        os.close(watch)
    os.nice(10)
    return tests.returncode, uses


def check(command: list[str]) -> int:
    code, uses = observe(command)
    undeclared = set()
    for (package, program), names in sorted(uses.items()):
        print(f"== {len(names)} tests without the package {package}", flush=True)
        words = [program.path, "--include-ignored", "--exact", *sorted(names)]
        if run_without({package}, words, program) != 0:
            undeclared.add(package)
    if undeclared:
        print(f"FAILED: the tests above fail without {', '.join(sorted(undeclared))}")
        print("Declare each prerequisite with havre_harness::need: docs/internals/testing.md")
    return code or int(bool(undeclared))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["check", *words] if words:
            sys.exit(check(words))
        case ["without", listed, *words] if words:
            sys.exit(run_without(set(listed.split(",")), words))
        case _:
            sys.exit(__doc__)
