"""The suites of `just machine-test`, and the emulated guests that they run in (docs/internals/testing.md).

* `install` (Debian 12): Installs the package, reboots, purges it and installs it again. Then it restarts a member that
  cannot be killed, boots without the volume of a linked data directory, and boots without a quorum.
* `takeover` (Debian 12): Installs and purges the package beside an etcd that it does not own. Then it replaces Debian's
  etcd twice, and rolls back each time. In one installation, another unit and a reboot start the member before the
  package is configured. In the other, an application restarts the service, and the data is behind a link.
* `upgrade` (Debian 12): Upgrades from the last release in the middle of a migration from Debian's etcd, and finishes
  that. Then it returns to the last release, and upgrades again.
* `ext4`, `xfs` (Linux 6.1): Cuts the power under load, fails all writes, and makes a sector unreadable. etcd must also
  start on the files.
* `old-kernel` (Linux 5.10): The same, on ext4.
* `arm64` (Linux 6.12 with pages of 16 KiB): The same, on ext4.
* `first-start` (Linux 6.1): Starts etcd and Stele on what a power cut during Stele's first start leaves.
* `memory` (Linux 6.1): Lists, compacts, defragments and saves a database that is larger than the memory limit.
* `docker`, `podman` (Debian 12): Runs, stops and kills the image's container. With Docker, it also runs `compose.yaml`.
* `checklist` (three Debian 12): Follows the production checklist without backups, from the single members that the
  package starts. Then it adds a user, renews the certificates, reinstalls the package, reboots, and replaces a volume.
* `kubeadm` (three nodes): Migrates kubeadm's static pods from etcd 3.6, and rolls them back.
* `chart` (three nodes): Installs the chart, restarts it, replaces a volume, cuts a node's power, deletes all pods, runs
  `helm test`, and saves a snapshot.

Where the manual prints a command for a step, the suite reads it from the page. Writers record every acknowledged write
meanwhile, and check afterwards that it has the same revision and value.

Each suite has its own network, mount and process namespaces. Its guests therefore have no route out, and nothing
outlives it.

Power cuts. The data disk is an NBD server with a volatile write cache. A cut keeps a random part of the sectors that
were written since the last flush, and kills the guest. Each of these suites also cuts the power of a member with
`--unsafe-no-fsync`, and fails unless that member loses writes.

Minimal guests. The suites that name a kernel boot only BusyBox and the files of the container image. That takes seconds
instead of a minute, so each power cut can be followed by a real boot.

Kubernetes. The nodes run kubelet 1.34, containerd and, for the chart, kube-proxy. The chart's control plane and CoreDNS
run natively, with Stele as the store. The `kubeadm` suite has no API server, so it generates the manifest with `kubeadm
init phase etcd local` instead of a whole `kubeadm upgrade`. A script replaces `crictl pull`. Three emulated nodes on
two cores keep no leader with the default timeouts, so both suites raise the election timeout to 8 seconds.

Emulation is slow, so the tests say nothing about speed. It also lacks arm64's weak memory ordering.
"""
