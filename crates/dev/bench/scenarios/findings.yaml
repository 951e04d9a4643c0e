# Scenarios in which an earlier release did worse than etcd.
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
