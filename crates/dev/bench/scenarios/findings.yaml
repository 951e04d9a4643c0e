# Scenarios that guard fixed faults, with which Stele does worse than etcd.
- name: "large values while the database hangs"
  compaction: {every_s: 13}
  election_ms: {0: 5000}
  faults: [{at_s: 10, for_s: 14, kind: hung-database, members: [0]}]
  leases: [{clients: 3, count: 12, member: 0, ttl_s: 10}]
  memory_mib: 64
  puts_per_s: 6
  quota_mib: 460
  sync_ms: {0: 4}
  tls: true
  voters: 1
  watchers: [{count: 1, kind: quiet}]
  writers: [{bytes: 430000, keys: 160, per_s: 20}]
- name: "a compaction of tiny records between large ones, near the quota"
  compaction: {every_s: 3, keeps_history: true}
  preload: {bytes: 11000, keys: 1400, neighbor_bytes: 30}
  puts_per_s: 5
  quota_mib: 26
  sync_ms: {0: 45}
  voters: 1
# This one checks the search itself: only some members still have the hash that the last compaction stored.
- name: "hashes are compared after a compaction of the newest revision and a restart"
  compaction: {every_s: 3, keeps_history: true}
  election_ms: {2: 5000}
  etcd_members: [2]
  faults: [{at_s: 12, kind: rolling-restart, members: [0, 1, 2]}]
  leases: [{clients: 17, count: 110, member: 0, ttl_s: 10}, {clients: 11, count: 100, member: 1, ttl_s: 5}, {clients: 1, count: 27, member: 2, ttl_s: 10}]
  log_entries: 100
  memory_mib: 64
  preload: {bytes: 21000, keys: 860, neighbor_bytes: 300}
  puts_per_s: 5
  quota_mib: 25
  sync_ms: {0: 29, 1: 29, 2: 29}
  watchers: [{count: 3, kind: quiet}, {behind_s: 9, count: 1, kind: quiet}]
  writers: [{bytes: 21000, keys: 3, per_s: 4.8}]
