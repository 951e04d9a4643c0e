# shellcheck shell=bash disable=SC2034
# Where and by whom Stele is published. Whoever hosts the project sets these defaults; the environment overrides them.

# The Maintainer field of the Debian package, as "Name <address>".
: "${STELE_MAINTAINER:=Stele maintainers}"
# The repository of the container image. kubeadm expects its last component to be `etcd`.
: "${STELE_IMAGE:=localhost/stele/etcd}"
# The URL of the source repository, for the image's labels.
: "${STELE_SOURCE_URL:=}"
# Where to report a vulnerability in private (SECURITY.md).
: "${STELE_SECURITY_CONTACT:=}"

# The rest follows from the source code, and is read from the repository's root.
version=$(sed -n '/^\[workspace.package\]/,/^\[/ s/^version = "\(.*\)"/\1/p' Cargo.toml)
release=$(sed -n 's/^pub const RELEASE: &str = "\(.*\)";/\1/p' crates/wire/api/src/lib.rs)
: "${version:?not found in Cargo.toml}" "${release:?not found in crate api}"
# kubeadm and etcd-operator parse the tag as etcd's version, so Stele's own is only a suffix.
tags=("$release" "v$release" "$release-0" "$release-stele.$version")
