#!/usr/bin/env python3
"""Makes the manual's screenshots of the console. Run it as root.

    screenshots.py PROGRAM

It runs `PROGRAM demo --keep`, operates that cluster, and saves pages of its console in docs/user.
It needs Chromium, restic and pngquant, and takes about half a minute.

Source: the Chrome DevTools Protocol, over the pipe that lab/tests/console_support also uses.
"""

import base64
import json
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

MANUAL = Path(__file__).resolve().parent.parent / "docs/user"
WIDTH = 1000
HEIGHT_MAX = 1400
WAIT_SECONDS_MAX = 90
CHROMIUM = """exec chromium --headless --no-sandbox --remote-debugging-pipe --disable-gpu \
    --no-first-run --disable-background-networking --disable-component-update --no-proxy-server \
    --host-resolver-rules='MAP * ~NOTFOUND, EXCLUDE 127.0.0.1' --ignore-certificate-errors \
    --disable-lcd-text --hide-scrollbars --no-startup-window --lang=en-GB --user-data-dir="$0" \
    3<&0 4>&1 </dev/null >/dev/null 2>&1"""
PIPES: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}


class Browser:
    """One tab of a headless Chromium, which shows the console at `url`."""

    def __init__(self, process: subprocess.Popen[str], url: str) -> None:
        assert process.stdin and process.stdout, "Chromium was started with pipes"
        self.requests, self.replies, self.url = process.stdin, process.stdout, url
        self.session: dict[str, Any] = {}
        target = self.call("Target.createTarget", url="about:blank")
        self.session = self.call("Target.attachToTarget", flatten=True, **target)
        size = {"width": WIDTH, "height": HEIGHT_MAX, "deviceScaleFactor": 1, "mobile": False}
        self.call("Emulation.setDeviceMetricsOverride", **size)

    def call(self, method: str, **params: object) -> dict[str, Any]:
        request = {"id": 1, "method": method, "params": params, **self.session}
        print(json.dumps(request), end="\0", file=self.requests, flush=True)
        while True:
            reply = json.loads("".join(iter(lambda: self.replies.read(1) or "\0", "\0")))
            if "id" in reply:
                return dict(reply.get("result", {}))

    def evaluate(self, script: str) -> Any:
        return self.call("Runtime.evaluate", expression=script).get("result", {}).get("value")

    def wait_for(self, text: str) -> None:
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        script = "document.readyState == 'complete' && document.body.innerText"
        while text not in (shown := self.evaluate(script) or ""):
            if time.monotonic() > deadline:
                sys.exit(f"the page lacks {text!r}:\n{shown}")
            time.sleep(0.2)

    def open(self, path: str, text: str) -> None:
        self.call("Page.navigate", url=self.url + path)
        self.wait_for(text)

    def save(self, name: str, path: str, text: str = "live from", height_max: int = 900) -> None:
        """Saves the page at `path` once it shows `text`, down to the last card that fits."""
        self.open(path, text)
        height = self.evaluate(
            "Math.max(...[...document.querySelectorAll('main .card, main .acts, main tr')]"
            f".map(e => e.getBoundingClientRect().bottom + 12).filter(y => y <= {height_max}))"
        )
        clip = {"x": 0, "y": 0, "width": WIDTH, "height": int(height or height_max), "scale": 1}
        image = base64.b64decode(self.call("Page.captureScreenshot", clip=clip)["data"])
        output = str(MANUAL / name)
        shrink = ["pngquant", "--strip", "--nofs", "--force", "--output", output, "64", "-"]
        subprocess.run(shrink, input=image, check=True)


def find(pattern: str, printed: str) -> str:
    """Returns the first group of `pattern` in the demo's output."""
    if not (match := re.search(pattern, printed)):
        sys.exit(f"the demo's output lacks {pattern!r}:\n{printed}")
    return match[1]


def tour(demo: subprocess.Popen[str], chromium: subprocess.Popen[str], folder: str) -> None:
    assert demo.stdout, "the demo was started with pipes"
    printed = ""
    for line in demo.stdout:
        printed += line
        if "an empty line ends the demo" in line:
            break
    else:
        sys.exit(f"the demo has failed:\n{printed}")
    node2 = find(r"node2: (nsenter .* --state-dir \S+)", printed)

    def havre(words: str) -> None:
        subprocess.run(f"{node2} {words}".split(), stdin=subprocess.DEVNULL, check=True)

    def switch_power_of_node1() -> None:
        print(1, file=demo.stdin, flush=True)

    browser = Browser(chromium, find(r"node2: (https:\S+)", printed))
    password = json.dumps(find(r"password: (\S+)", printed))
    browser.open("/signin", "Password")
    browser.evaluate(
        "const form = document.querySelector('form.card'); form.elements.name.value = 'admin';"
        f"form.elements.password.value = {password}; form.requestSubmit()"
    )
    browser.wait_for("is protected")
    link = browser.evaluate("document.querySelector('a[href^=\"/modules/\"]').pathname")
    module = "/modules/" + link.split("/")[2]

    # The demo has moved the application to node2, but the manual's examples begin on node1.
    havre("swap")
    havre("-H node1 waitstate PRIM")
    browser.save("images/protected.png", "/", "Running on node1. If", 600)
    browser.save("images/actions.png", module)
    browser.save("images/evacuate.png", "/evacuate?node=node1")
    browser.save("images/servers.png", "/servers", height_max=HEIGHT_MAX)
    browser.save("images/members.png", "/members")

    switch_power_of_node1()
    browser.save("console.png", "/", "Running on one server only", 600)
    switch_power_of_node1()
    browser.wait_for("is protected")
    browser.save("images/history.png", "/history")

    havre("alarm trap noc --server 127.0.0.1")
    havre("alarm test noc")
    browser.save("images/alarms.png", "/alarms")
    havre(f"backup repository add office {folder}/points")
    havre("backup schedule --to office --every 1h --keep 30d")
    havre("backup now --name before-update")
    browser.save("images/backups.png", f"{module}/backups", "before-update")
    havre("drill --yes")
    browser.save("images/drill.png", f"{module}/drill")


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    # Both programs end when their standard input is closed.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        demo = subprocess.Popen([sys.argv[1], "demo", "--keep", "--ledger"], **PIPES)
        try:
            with subprocess.Popen(["sh", "-c", CHROMIUM, f"{folder}/profile"], **PIPES) as chromium:
                tour(demo, chromium, folder)
        finally:
            demo.communicate()


if __name__ == "__main__":
    main()
