"""The upstream suites: their test binaries and files, and the etcd that is their baseline.

Everything comes from the Go modules that `interop/conformance` pins, and goes to `target/conformance`.
"""

import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PINS = ROOT / "interop/conformance"
WORK = ROOT / "target/conformance"
ETCD_TESTS = "go.etcd.io/etcd/tests/v3"
ETCD_SERVER = "go.etcd.io/etcd/server/v3"
GOFAIL = "go.etcd.io/gofail"
KUBERNETES = "k8s.io/kubernetes"
# With the flags of `interop/build.sh`, the two share Go's build cache.
GO_ENV = {**os.environ, "CGO_ENABLED": "0", "GOGC": "400"}
STRIP = "-ldflags=-s -w"


@dataclass(frozen=True)
class Suite:
    """A Go package of tests. `project` is a directory of `PINS`, and `path` is relative to its repository."""

    project: str
    path: str
    needs_failpoints: bool = False

    @property
    def name(self) -> str:
        return f"{self.project}/{Path(self.path).name}"

    @property
    def directory(self) -> Path:
        return WORK / "source" / self.project / self.path

    @property
    def binary(self) -> Path:
        return WORK / "tests" / self.name


ROBUSTNESS = Suite("etcd", "tests/robustness", needs_failpoints=True)
SUITES = [
    Suite("etcd", "tests/common"),
    Suite("etcd", "tests/e2e", needs_failpoints=True),
    ROBUSTNESS,
    Suite("kubernetes", "test/integration/apiserver"),
    Suite("kubernetes", "test/integration/etcd"),
    Suite("kubernetes", "test/integration/controlplane"),
    Suite("kubernetes", "test/integration/garbagecollector"),
]
DECIDE = WORK / "tests/decide"


def go(project: str, *args: str | Path) -> str:
    return subprocess.check_output(["go", *args], cwd=PINS / project, env=GO_ENV, text=True).strip()


def module_field(project: str, module: str, name: str) -> str:
    go(project, "mod", "download", module)
    return go(project, "list", "-m", "-f", "{{." + name + "}}", module)


def version(project: str) -> str:
    """Returns the release from which a project's suites come."""
    return module_field(project, ETCD_TESTS if project == "etcd" else KUBERNETES, "Version").lstrip("v")


def copy(project: str, module: str, part: str, target: Path) -> None:
    """Copies a directory of a module out of Go's read-only cache."""
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(Path(module_field(project, module, "Dir")) / part, target)
    subprocess.check_call(["chmod", "-R", "u+w", target])


def lay_out(project: str) -> None:
    """Puts the files that the tests read by relative paths where their repository has them."""
    source = WORK / "source" / project
    if project == "etcd":
        copy(project, ETCD_TESTS, ".", source / "tests")
        sample = "etcd.conf.yml.sample"
        shutil.copyfile(Path(module_field(project, "go.etcd.io/etcd/v3", "Dir")) / sample, source / sample)
    else:
        copy(project, KUBERNETES, "test/integration", source / "test/integration")
        copy(project, "k8s.io/api", "testdata", source / "staging/src/k8s.io/api/testdata")


def build(suite: Suite) -> list[str]:
    """Compiles a suite, and returns its top-level tests."""
    if suite.project == "etcd":
        flags = ["-trimpath", "-tags=e2e", f"{ETCD_TESTS}/{Path(suite.path).name}"]
    else:
        # The test server finds its certificates through the path of its own source file.
        flags = [f"{KUBERNETES}/{suite.path}"]
    go(suite.project, "test", "-c", "-vet=off", STRIP, "-o", suite.binary, *flags)
    if suite == ROBUSTNESS:
        go("etcd", "build", "-trimpath", STRIP, "-o", DECIDE, "./decide")
    # Even `-test.list` would start Kubernetes' etcd, so the names come from the symbols in the source.
    package = go(suite.project, "list", "-f", '{{join .TestGoFiles " "}}', *flags).split()
    lines = (line for file in package for line in (suite.directory / file).read_text("utf-8").splitlines())
    names = (line.removeprefix("func ").partition("(")[0] for line in lines if line.startswith("func Test"))
    return [name for name in names if name != "TestMain"]


def release_pins(minor: str) -> str:
    """Returns the directory, relative to `PINS`, that pins an etcd release such as 3.7."""
    return f"../v{minor.replace('.', '')}"


def real_release(minor: str) -> Path:
    """Returns the directory with the programs of a pinned etcd release."""
    subprocess.check_call([ROOT / "interop/build.sh", minor])
    return ROOT / "interop/bin" / module_field(release_pins(minor), ETCD_SERVER, "Version").lstrip("v")


def real_server(minor: str, needs_failpoints: bool) -> Path:
    """Returns a pinned etcd server. If it needs failpoints, `gofail` generates them from comments in its source."""
    if not needs_failpoints:
        return real_release(minor) / "etcd"
    pins, source, binary = release_pins(minor), WORK / f"source/server-{minor}", WORK / f"tests/failpoints-{minor}"
    copy(pins, ETCD_SERVER, ".", source)
    packages = sorted({file.parent for file in source.rglob("*.go") if b"// gofail:" in file.read_bytes()})
    go("etcd", "run", GOFAIL, "enable", *packages)
    modfile = source.parent / "failpoints.mod"
    shutil.copyfile(PINS / pins / "go.mod", modfile)
    modfile.with_suffix(".sum").write_bytes(b"".join((PINS / it / "go.sum").read_bytes() for it in (pins, "etcd")))
    gofail = f"{GOFAIL}@{module_field('etcd', GOFAIL, 'Version')}"
    go(pins, "mod", "edit", f"-replace={ETCD_SERVER}={source}", f"-require={gofail}", modfile)
    go(pins, "build", "-trimpath", STRIP, f"-modfile={modfile}", "-o", binary, ETCD_SERVER)
    return binary


def install(name: str, server: Path, tools: Path, needs_failpoints: bool) -> Path:
    """Copies a server and its tools into one directory, beside the previous etcd release for mixed clusters."""
    target = WORK / "bin" / (name + "-failpoints" * needs_failpoints)
    shutil.rmtree(target, ignore_errors=True)
    target.mkdir(parents=True)
    shutil.copy(server, target / "etcd")
    for tool in ("etcdctl", "etcdutl"):
        shutil.copy(tools / tool, target)
    shutil.copy(real_server("3.6", needs_failpoints), target / "etcd-last-release")
    return target
