"""List what is linked into the three binaries: as a CycloneDX bill of materials, and with the license texts.

Run it from the repository's root.
"""

import argparse
import json
import re
import subprocess
from collections import defaultdict
from pathlib import Path
from typing import Any

Json = dict[str, Any]

BINARIES = ["etcd", "etcdctl", "etcdutl"]
LICENSE_FILE = re.compile(r"(^|/)(licen[cs]e|unlicense|copying|copyright|notice)", re.IGNORECASE)
CONSOLE = Path("crates/extensions/console")
APACHE = "Used under the Apache License 2.0, whose text is in the file LICENSE."
# Crates that offer only this license, and whose package lacks its text, get this one.
MIT = Path(__file__).with_name("MIT.txt")


def cargo(*args: str) -> str:
    return subprocess.run(["cargo", *args, "--locked"], check=True, stdout=subprocess.PIPE, text=True).stdout


def linked_crates(target: str) -> list[Json]:
    """Return the metadata of the third-party crates in the binaries."""
    # `cargo metadata` alone would include what only tests and other features need.
    selection = [f"--package={name}" for name in BINARIES]
    tree = cargo("tree", *selection, f"--target={target}", "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    packages = json.loads(cargo("metadata", "--format-version=1", f"--filter-platform={target}"))["packages"]
    crates = [crate for crate in packages if crate["source"] and (crate["name"], "v" + crate["version"]) in linked]
    return sorted(crates, key=lambda crate: (crate["name"], crate["version"]))


def license_texts(crate: Json) -> list[str]:
    """Return the license files of a crate, including those of the C code that it bundles."""
    root = Path(crate["manifest_path"]).parent
    files = [path for path in sorted(root.rglob("*")) if LICENSE_FILE.search(path.relative_to(root).as_posix())]
    texts = [path.read_text("utf-8", "replace") for path in files if path.is_file() and path.suffix != ".rs"]
    if texts:
        return texts
    choices = re.split(r"\s*/\s*| OR ", crate["license"])
    if "Apache-2.0" in choices:
        return [APACHE]
    if "MIT" in choices:
        authors = ", ".join(crate["authors"]) or f"the authors of {crate['name']}"
        return [f"Copyright (c) {authors}\n\n{MIT.read_text('utf-8')}"]
    raise SystemExit(f"{crate['name']} {crate['version']} has no license text")


def licenses(crates: list[Json]) -> str:
    """Return each distinct license text once, below the names of the components that it covers."""
    covered: dict[str, dict[str, None]] = defaultdict(dict)
    covered[APACHE]["The Rust standard library"] = None
    covered[(CONSOLE / "web/vendor/LICENSES.txt").read_text("utf-8").strip()]["The web console's libraries"] = None
    for crate in crates:
        for text in license_texts(crate):
            covered[text.strip()][f"{crate['name']} {crate['version']} ({crate['license']})"] = None
    rule = "=" * 80
    sections = ["\n".join([rule, *names, rule, "", text, ""]) for text, names in covered.items()]
    return "\n".join(["Stele's binaries contain the following third-party software.\n", *sections])


def component(ecosystem: str, name: str, version: str, expression: str, **fields: object) -> Json:
    return {
        "type": "library",
        "name": name,
        "version": version,
        "purl": f"pkg:{ecosystem}/{name}@{version}",
        # Old crates separate alternatives with a slash, which SPDX does not allow.
        "licenses": [{"expression": re.sub(r"\s*/\s*", " OR ", expression)}],
        **fields,
    }


def sha256(checksum: str) -> list[Json]:
    return [{"alg": "SHA-256", "content": checksum}]


def crate_components(crates: list[Json]) -> list[Json]:
    entry = r'name = "(.+)"\nversion = "(.+)"\nsource = .+\nchecksum = "(.+)"'
    locked = re.findall(entry, Path("Cargo.lock").read_text("utf-8"))
    hashes = {(name, version): sha256(checksum) for name, version, checksum in locked}
    return [
        component("cargo", c["name"], c["version"], c["license"], hashes=hashes[c["name"], c["version"]])
        for c in crates
    ]


def console_components() -> list[Json]:
    """Return the JavaScript libraries that the console's `vendor.sh` copies."""
    locked = json.loads((CONSOLE / "package-lock.json").read_bytes())["packages"]
    packages = {name: locked[f"node_modules/{name}"] for name in ["diff", "uplot"]}
    return [component("npm", name, package["version"], package["license"]) for name, package in packages.items()]


def runtime_components(target: str, compilers: Path, certificates: Path) -> list[Json]:
    """Return the conda packages from which the image takes files."""
    platform = "linux-64" if target.startswith("x86_64") else "linux-aarch64"
    components = []
    for prefix, name, description, expression in [
        (compilers, f"sysroot_{platform}", "glibc", "LGPL-2.1-or-later"),
        (compilers, f"libgcc-devel_{platform}", "libgcc_s", "GPL-3.0-or-later WITH GCC-exception-3.1"),
        (certificates, "ca-certificates", "Mozilla's CA certificates", "MPL-2.0"),
    ]:
        (record,) = prefix.glob(f"conda-meta/{name}-[0-9]*.json")
        package = json.loads(record.read_bytes())
        hashes = sha256(package["sha256"])
        components.append(
            component("conda", name, package["version"], expression, description=description, hashes=hashes)
        )
    return components


def bill_of_materials(args: argparse.Namespace, components: list[Json]) -> Json:
    properties = {"stele:commit": args.commit, "stele:target": args.target}
    product = {
        "type": "container" if args.runtime else "application",
        "name": "stele",
        "version": args.version,
        "licenses": [{"expression": "Apache-2.0"}],
        "properties": [{"name": name, "value": value} for name, value in properties.items()],
    }
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": product},
        "components": components,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--target", required=True)
    parser.add_argument("--version", required=True)
    parser.add_argument("--commit", required=True)
    parser.add_argument("--sbom", type=Path, required=True)
    parser.add_argument("--licenses", type=Path)
    parser.add_argument("--runtime", type=Path, nargs=2, metavar=("COMPILERS", "CERTIFICATES"), help="for the image")
    args = parser.parse_args()

    crates = linked_crates(args.target)
    components = crate_components(crates) + console_components()
    if args.runtime:
        components += runtime_components(args.target, *args.runtime)
    args.sbom.write_text(json.dumps(bill_of_materials(args, components), indent=2) + "\n", "utf-8")
    if args.licenses:
        args.licenses.write_text(licenses(crates), "utf-8")


if __name__ == "__main__":
    main()
