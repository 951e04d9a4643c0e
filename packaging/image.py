"""Assemble compressed layers into a container image archive, without a container engine.

The archive is an OCI image layout in which every tag names one index of all platforms. It also has the
`manifest.json` of `docker save`, for engines that read only that.
"""

import argparse
import gzip
import hashlib
import io
import json
import os
import tarfile
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

Json = dict[str, Any]

INDEX = "application/vnd.oci.image.index.v1+json"
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
CONFIG = "application/vnd.oci.image.config.v1+json"
LAYER = "application/vnd.oci.image.layer.v1.tar+gzip"


def digest(content: bytes) -> str:
    return "sha256:" + hashlib.sha256(content).hexdigest()


def encode(document: Json | list[Json]) -> bytes:
    return json.dumps(document, sort_keys=True, separators=(",", ":")).encode()


def blob_path(descriptor: Json) -> str:
    return "blobs/" + str(descriptor["digest"]).replace(":", "/")


class Layout:
    """The files of an image layout."""

    def __init__(self) -> None:
        self.files = {"oci-layout": encode({"imageLayoutVersion": "1.0.0"})}

    def add_blob(self, media_type: str, content: bytes) -> Json:
        """Store a blob and return its descriptor."""
        descriptor = {"mediaType": media_type, "digest": digest(content), "size": len(content)}
        self.files[blob_path(descriptor)] = content
        return descriptor

    def add_document(self, media_type: str, **fields: object) -> Json:
        return self.add_blob(media_type, encode({"schemaVersion": 2, "mediaType": media_type, **fields}))

    def write(self, path: Path, mtime: int) -> None:
        with tarfile.open(path, "w", format=tarfile.USTAR_FORMAT) as archive:
            for name in ["blobs", "blobs/sha256"]:
                entry = tarfile.TarInfo(name)
                entry.type, entry.mode, entry.mtime = tarfile.DIRTYPE, 0o755, mtime
                archive.addfile(entry)
            for name, content in sorted(self.files.items()):
                entry = tarfile.TarInfo(name)
                entry.size, entry.mtime = len(content), mtime
                archive.addfile(entry, io.BytesIO(content))


def configuration(args: argparse.Namespace, platform: Json, layers: list[bytes], epoch: int) -> Json:
    labels = {
        "title": "Stele",
        "licenses": "Apache-2.0",
        "version": args.version,
        "revision": args.commit,
        "source": args.source,
    }
    created = datetime.fromtimestamp(epoch, timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
    return {
        **platform,
        "created": created,
        # As in etcd's image, there is no entry point and the default user is root.
        "config": {
            "Cmd": ["/usr/local/bin/etcd"],
            "Env": ["PATH=/usr/local/bin"],
            "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}},
            "WorkingDir": "/var/lib/etcd",
            "Labels": {f"org.opencontainers.image.{key}": value for key, value in labels.items() if value},
        },
        "rootfs": {"type": "layers", "diff_ids": [digest(gzip.decompress(layer)) for layer in layers]},
        "history": [{"created": created} for _ in layers],
    }


def assemble(args: argparse.Namespace, epoch: int) -> Layout:
    layout = Layout()
    manifests: list[Json] = []
    docker_images: list[Json] = []
    for architecture, *paths in args.platform:
        platform = {"os": "linux", "architecture": architecture}
        contents = [Path(path).read_bytes() for path in paths]
        layers = [layout.add_blob(LAYER, content) for content in contents]
        config = layout.add_blob(CONFIG, encode(configuration(args, platform, contents, epoch)))
        manifests.append({**layout.add_document(MANIFEST, config=config, layers=layers), "platform": platform})
        # In Docker's format a tag names one platform, so further platforms get a suffix.
        suffix = f"-{architecture}" if docker_images else ""
        docker_images.append(
            {
                "Config": blob_path(config),
                "Layers": [blob_path(layer) for layer in layers],
                "RepoTags": [f"{args.name}:{tag}{suffix}" for tag in args.tags],
            }
        )

    index = layout.add_document(INDEX, manifests=manifests)
    names = [
        {"org.opencontainers.image.ref.name": tag, "io.containerd.image.name": f"{args.name}:{tag}"}
        for tag in args.tags
    ]
    tagged = [{**index, "annotations": annotations} for annotations in names]
    layout.files["index.json"] = encode({"schemaVersion": 2, "mediaType": INDEX, "manifests": tagged})
    layout.files["manifest.json"] = encode(docker_images)
    return layout


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, required=True)
    parser.add_argument("--name", required=True, help="the image's repository")
    parser.add_argument("--tags", nargs="+", required=True)
    parser.add_argument("--version", required=True)
    parser.add_argument("--commit", required=True)
    parser.add_argument("--source", default="", help="the URL of the source repository")
    parser.add_argument("--platform", nargs="+", action="append", required=True, metavar=("ARCH", "LAYER"))
    args = parser.parse_args()
    epoch = int(os.environ["SOURCE_DATE_EPOCH"])
    assemble(args, epoch).write(args.out, epoch)


if __name__ == "__main__":
    main()
