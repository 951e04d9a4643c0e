#!/usr/bin/env bash
# The steps of a release that follow from the tag and the settings (CONTRIBUTING.md).
#
#   packaging/release.sh check   the checkout is clean and has the tag of its version, and a security contact is set
#   packaging/release.sh draft   attaches dist/ to a draft release on GitHub
#   packaging/release.sh image   pushes the image; log in with `skopeo login` or `docker login` first
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=packaging/settings.sh
. packaging/settings.sh

fail() {
  echo "$1" >&2
  exit 1
}

case ${1:-} in
  check)
    [ -z "$(git status --porcelain)" ] || fail "the checkout has changes"
    [ -n "$(git tag --points-at HEAD --list "v$version")" ] || fail "this commit does not have the tag v$version"
    [ -n "$STELE_SECURITY_CONTACT" ] || fail "set STELE_SECURITY_CONTACT in packaging/settings.sh"
    ;;
  draft)
    mapfile -t files < <(sed 's|^[0-9a-f]*  |dist/|' dist/SHA256SUMS)
    gh release create "v$version" --draft --verify-tag --generate-notes --title "Stele $version (etcd $release)" \
      dist/SHA256SUMS "${files[@]}"
    ;;
  image)
    [[ $STELE_IMAGE != localhost/* ]] || fail "set STELE_IMAGE in packaging/settings.sh"
    containers=$(scripts/tool.sh containers)
    for tag in "${tags[@]}"; do
      "$containers/bin/skopeo" --policy packaging/image/policy.json copy --all --preserve-digests \
        "oci-archive:dist/stele-$version-image.tar:$tag" "docker://$STELE_IMAGE:$tag"
    done
    ;;
  *) fail "usage: packaging/release.sh check|draft|image" ;;
esac
