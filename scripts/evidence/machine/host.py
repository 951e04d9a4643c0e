"""Commands, waits and failures on the machine that runs the guests.

Each suite has its own directory, and its own namespaces. Its network has no route out, and its processes end with it.
"""

import re
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
CACHE = REPOSITORY / "target/machine"
TOOLS = REPOSITORY / "target/tools"
ADDRESS = "192.0.2.1"
# Emulated guests that share two cores need minutes for a boot or for the pull of an image.
TIMEOUT_SECONDS = 600
BEGAN = time.monotonic()


class Failure(Exception):
    """A check or a command has failed."""


@dataclass(frozen=True)
class Result:
    """The exit code of a command, and its standard output and standard error."""

    code: int
    text: str

    def checked(self, command: str) -> str:
        expect(self.code == 0, f"exit code {self.code} from: {command}\n{self.text}")
        return self.text


def expect(holds: bool, problem: str) -> None:
    if not holds:
        raise Failure(problem)


def step(text: str) -> None:
    print(f"{time.monotonic() - BEGAN:5.0f} s  {text}", flush=True)


def attempt(script: str, stdin: bytes = b"") -> Result:
    command = ["bash", "-ec", script]
    done = subprocess.run(
        command, input=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=2 * TIMEOUT_SECONDS, check=False
    )
    return Result(done.returncode, done.stdout.decode(errors="replace").strip())


def run(script: str, stdin: bytes = b"") -> str:
    return attempt(script, stdin).checked(script)


def spawn(name: str, *command: str | Path) -> subprocess.Popen[bytes]:
    """Starts a program whose output goes to NAME.log."""
    with open(f"{name}.log", "ab") as log:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def until[T](what: str, check: Callable[[], T], seconds: float = TIMEOUT_SECONDS, pause: float = 2) -> T:
    """Returns the first true result of `check`. An attempt that fails is repeated."""
    deadline, last = time.monotonic() + seconds, ""
    while time.monotonic() < deadline:
        try:
            if result := check():
                return result
        except (Failure, OSError) as error:
            last = f": {error}"
        time.sleep(pause)
    raise Failure(f"timed out waiting for {what}{last}")


def block(page: str, containing: str) -> str:
    """Returns the first code block of a page of the manual that contains a text."""
    text = (REPOSITORY / "docs" / page).read_text("utf-8")
    blocks: list[str] = re.findall(r"^```\w+\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
    found = [it for it in blocks if containing in it]
    expect(bool(found), f"{page} has no block with {containing}")
    return found[0]


def etcd_release(minor: str) -> Path:
    """Returns the directory with the programs of a pinned release of etcd."""
    return max((REPOSITORY / "interop/bin").glob(f"{minor}.*"), key=lambda it: int(it.suffix[1:]))


def create_network() -> None:
    run(f"""ip link set lo up
        ip link add switch address 52:54:00:00:00:ff up type bridge
        ip address add {ADDRESS}/24 dev switch""")
