"""The files of `just package`."""

import json
import shlex
import tarfile
from pathlib import Path
from typing import Any

from .host import expect, run


class Artifacts:
    """The files that SHA256SUMS lists. A directory can also have those of an older build."""

    def __init__(self, directory: Path) -> None:
        run(f"cd {shlex.quote(str(directory))} && sha256sum --check --quiet SHA256SUMS")
        self.files = [directory / line.split()[1] for line in (directory / "SHA256SUMS").read_text().splitlines()]
        self.image = self.find("*-image.tar")
        self.tags = [
            it["annotations"]["org.opencontainers.image.ref.name"] for it in self.read("index.json")["manifests"]
        ]
        self.platforms = {self.read(it["Config"])["architecture"]: it for it in self.read("manifest.json")}

    def find(self, pattern: str) -> Path:
        found = [file for file in self.files if file.match(pattern)]
        expect(len(found) == 1, f"the artifacts have {len(found)} files that match {pattern}")
        return found[0]

    def content(self, name: str) -> bytes:
        with tarfile.open(self.image) as archive:
            member = archive.extractfile(name)
            return member.read() if member else b""

    def read(self, name: str) -> Any:  # noqa: ANN401
        return json.loads(self.content(name))

    def commit(self) -> str:
        labels = self.read(self.platforms["amd64"]["Config"])["config"]["Labels"]
        return str(labels["org.opencontainers.image.revision"])[:8]

    def unpack_image(self, arch: str) -> Path:
        """Returns a new directory with the image's root file system."""
        expect(arch in self.platforms, f"the image was not built for {arch}")
        root = Path(f"image-{arch}").absolute()
        root.mkdir()
        for layer in self.platforms[arch]["Layers"]:
            run(f"tar --extract --gzip --directory {root.name}", self.content(layer))
        return root

    def unpack_programs(self) -> Path:
        """Returns a new directory with the programs for amd64."""
        archive = shlex.quote(str(self.find("etcd-v*-amd64.tar.gz")))
        run(f"mkdir programs && tar --extract --file {archive} --strip-components=1 --directory programs")
        return Path("programs").absolute()
