# shellcheck shell=bash disable=SC2154
# The operator's programs. $tools has the real ones, and $node the pods' scripts and logs.

helm() { "$tools/helm" "$@"; }
etcdctl() { "$own_etcdctl" "$@"; }
etcdutl() { "$own_etcdutl" "$@"; }

# `exec`, `logs` and `port-forward` would need a real kubelet. The test forwards the port itself.
kubectl() {
  if [ "$1 $2" = "--namespace default" ]; then shift 2; fi
  case "$1 $2" in
    "exec -i") cat | unshare --mount sh "$node/$3" "${@:5}" ;;
    "exec "*) unshare --mount sh "$node/$2" "${@:4}" </dev/null ;;
    "logs "*) cat "$node/$2.log" ;;
    "port-forward "*) exec sleep infinity >/dev/null 2>&1 ;;
    *) "$tools/kubectl" "$@" ;;
  esac
}
