"""A pytest fixture that runs a Havre module in a laboratory, and injects faults into it.

Run the tests as root. HAVRE names the program, and HAVRE_MODULE the module to test.
"""

import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest

HAVRE: str = os.environ.get("HAVRE", "havre")
MODULE: str = os.environ.get("HAVRE_MODULE", "/usr/share/havre/modules/mirror.safe")


@dataclass(frozen=True)
class Lab:
    """A laboratory of `havre lab up`. Every method fails the test if its command fails."""

    name: str

    def call(self, command: str, *arguments: str) -> dict[str, Any]:
        line = [HAVRE, "lab", command, "--name", self.name, *arguments]
        done = subprocess.run(line, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{' '.join(line)}\n{done.stderr}{done.stdout}"
        return json.loads(done.stdout)

    def fault(self, *words: str) -> dict[str, Any]:
        return self.call("fault", *words)

    def wait(self, condition: str) -> dict[str, Any]:
        """Waits for `serving` or `protected`, and checks that the module's client lost nothing."""
        return self.call("status", "--wait", condition, "--check")

    def shell(self, server: str, script: str) -> str:
        """Runs a script on a server, with the service's address in $VIRTUAL_IP."""
        return self.call("exec", "--json", server, "sh", "-ec", script)["stdout"]


@pytest.fixture(scope="session")
def running_lab() -> Iterator[Lab]:
    lab = Lab(f"pytest-{os.getpid()}")
    try:
        lab.call("up", MODULE, "--scale", "1.5")
        yield lab
    finally:
        lab.call("down")


@pytest.fixture
def lab(running_lab: Lab) -> Lab:
    """The laboratory without faults, with a protected application."""
    running_lab.fault("repair")
    running_lab.wait("protected")
    return running_lab
