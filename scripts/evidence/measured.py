"""The code whose tests are measured, and what the measurements share."""

import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/reference/evidence.md"


@dataclass(frozen=True)
class Part:
    """A crate, or those of its directories and files that are listed in `sources`."""

    name: str
    crate: str
    sources: tuple[str, ...] = ("src/",)

    @property
    def package(self) -> str:
        return f"stele-{Path(self.crate).name}"

    def contains(self, path: str) -> bool:
        return any(path.startswith(f"crates/{self.crate}/{it}") for it in self.sources)


CRATES = [
    "raft/consensus",
    *(f"storage/{it}" for it in ["wal", "bbolt", "backend"]),
    *(f"state/{it}" for it in ["mvcc", "apply", "lease", "watch", "auth"]),
    "server/data-dir",
]
VERIFICATION = ("src/verify/", "src/formats/", "src/server/client_verifier.rs", "src/server/crl.rs")
PARTS = [
    *(Part(f"`{Path(it).name}`", it) for it in CRATES),
    Part("certificate verification in `tls`", "wire/tls", VERIFICATION),
]


def part_of(path: str) -> Part | None:
    """Returns the part of a file, whose path starts at the repository's root. Test code belongs to no part."""
    if {"tests", "tests.rs", "testing"} & set(Path(path).parts):
        return None
    return next((it for it in PARTS if it.contains(path)), None)


def commit() -> str:
    """Returns the current commit, with a mark if the crates have uncommitted changes."""
    name = subprocess.check_output(["git", "rev-parse", "--short=8", "HEAD"], cwd=ROOT, text=True).strip()
    changes = subprocess.check_output(["git", "status", "--porcelain", "crates"], cwd=ROOT)
    return f"{name}-dirty" if changes else name


def cargo_environment(target: Path) -> dict[str, str]:
    """Returns the environment for building the tests into `target` and running them, as scripts/test.sh does."""
    return {
        **os.environ,
        "CARGO_TARGET_DIR": str(target),
        "RUSTC_WRAPPER": str(ROOT / "scripts/rustc-wrapper.sh"),
        "RUST_TEST_THREADS": os.environ.get("RUST_TEST_THREADS", str((os.cpu_count() or 1) + 4)),
        "PATH": f"{os.environ['PATH']}:{ROOT / 'target/tools/debian'}",
        # A missing tool would silently lower the result.
        "CI": "true",
        # For Cargo's feature unification, and the test harness's --fail-fast.
        "RUSTC_BOOTSTRAP": "1",
    }
