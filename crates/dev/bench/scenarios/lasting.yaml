# Three members under a fault that lasts for the whole run. Member 0 leads, and member 3 may join.
# The log is short and the store has been used, so that a new member needs a snapshot.
- name: "sync 2 ms on all, steady"
  <<: &light {seconds: 30, log_entries: 500, preload: {keys: 700, bytes: 1}, leases: [{count: 36, ttl_s: 10, clients: 3}]}
  faults: [{kind: {slow-disk: 2}, members: [0, 1, 2]}]
- {name: "sync 2 ms on all, leader killed", <<: *light, faults: [{kind: {slow-disk: 2}, members: [0, 1, 2]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 2 ms on all, member joins", <<: *light, faults: [{kind: {slow-disk: 2}, members: [0, 1, 2, 3]}, {kind: join, at_s: 5}]}
- {name: "sync 100 ms on all, steady", <<: *light, faults: [{kind: {slow-disk: 100}, members: [0, 1, 2]}]}
- {name: "sync 100 ms on all, leader killed", <<: *light, faults: [{kind: {slow-disk: 100}, members: [0, 1, 2]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 100 ms on all, member joins", <<: *light, faults: [{kind: {slow-disk: 100}, members: [0, 1, 2, 3]}, {kind: join, at_s: 5}]}
- {name: "sync 650 ms on all, steady", <<: *light, faults: [{kind: {slow-disk: 650}, members: [0, 1, 2]}]}
- {name: "sync 650 ms on all, leader killed", <<: *light, faults: [{kind: {slow-disk: 650}, members: [0, 1, 2]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 650 ms on all, member joins", <<: *light, faults: [{kind: {slow-disk: 650}, members: [0, 1, 2, 3]}, {kind: join, at_s: 5}]}
- {name: "sync 1000 ms on all, steady", <<: *light, faults: [{kind: {slow-disk: 1000}, members: [0, 1, 2]}]}
- {name: "sync 1000 ms on all, leader killed", <<: *light, faults: [{kind: {slow-disk: 1000}, members: [0, 1, 2]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 1000 ms on all, member joins", <<: *light, faults: [{kind: {slow-disk: 1000}, members: [0, 1, 2, 3]}, {kind: join, at_s: 5}]}
- {name: "sync 1500 ms on all, steady", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [0, 1, 2]}]}
- {name: "sync 1500 ms on all, leader killed", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [0, 1, 2]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 1500 ms on all, member joins", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [0, 1, 2, 3]}, {kind: join, at_s: 5}]}
- {name: "sync 2 ms on leader, steady", <<: *light, faults: [{kind: {slow-disk: 2}, members: [0]}]}
- {name: "sync 2 ms on leader, leader killed", <<: *light, faults: [{kind: {slow-disk: 2}, members: [0]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 2 ms on leader, member joins", <<: *light, faults: [{kind: {slow-disk: 2}, members: [0]}, {kind: join, at_s: 5}]}
- {name: "sync 650 ms on leader, steady", <<: *light, faults: [{kind: {slow-disk: 650}, members: [0]}]}
- {name: "sync 650 ms on leader, leader killed", <<: *light, faults: [{kind: {slow-disk: 650}, members: [0]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 650 ms on leader, member joins", <<: *light, faults: [{kind: {slow-disk: 650}, members: [0]}, {kind: join, at_s: 5}]}
- {name: "sync 1500 ms on leader, steady", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [0]}]}
- {name: "sync 1500 ms on leader, leader killed", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [0]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 1500 ms on leader, member joins", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [0]}, {kind: join, at_s: 5}]}
- {name: "sync 2 ms on one follower, steady", <<: *light, faults: [{kind: {slow-disk: 2}, members: [1]}]}
- {name: "sync 2 ms on one follower, leader killed", <<: *light, faults: [{kind: {slow-disk: 2}, members: [1]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 2 ms on one follower, member joins", <<: *light, faults: [{kind: {slow-disk: 2}, members: [1]}, {kind: join, at_s: 5}]}
- {name: "sync 650 ms on one follower, steady", <<: *light, faults: [{kind: {slow-disk: 650}, members: [1]}]}
- {name: "sync 650 ms on one follower, leader killed", <<: *light, faults: [{kind: {slow-disk: 650}, members: [1]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 650 ms on one follower, member joins", <<: *light, faults: [{kind: {slow-disk: 650}, members: [1]}, {kind: join, at_s: 5}]}
- {name: "sync 1500 ms on one follower, steady", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [1]}]}
- {name: "sync 1500 ms on one follower, leader killed", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [1]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 1500 ms on one follower, member joins", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [1]}, {kind: join, at_s: 5}]}
- {name: "sync 2 ms on leader and follower, steady", <<: *light, faults: [{kind: {slow-disk: 2}, members: [0, 1]}]}
- {name: "sync 2 ms on leader and follower, leader killed", <<: *light, faults: [{kind: {slow-disk: 2}, members: [0, 1]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 2 ms on leader and follower, member joins", <<: *light, faults: [{kind: {slow-disk: 2}, members: [0, 1]}, {kind: join, at_s: 5}]}
- {name: "sync 650 ms on leader and follower, steady", <<: *light, faults: [{kind: {slow-disk: 650}, members: [0, 1]}]}
- {name: "sync 650 ms on leader and follower, leader killed", <<: *light, faults: [{kind: {slow-disk: 650}, members: [0, 1]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 650 ms on leader and follower, member joins", <<: *light, faults: [{kind: {slow-disk: 650}, members: [0, 1]}, {kind: join, at_s: 5}]}
- {name: "sync 1500 ms on leader and follower, steady", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [0, 1]}]}
- {name: "sync 1500 ms on leader and follower, leader killed", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [0, 1]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 1500 ms on leader and follower, member joins", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [0, 1]}, {kind: join, at_s: 5}]}
- {name: "sync 2 ms on both followers, steady", <<: *light, faults: [{kind: {slow-disk: 2}, members: [1, 2]}]}
- {name: "sync 2 ms on both followers, leader killed", <<: *light, faults: [{kind: {slow-disk: 2}, members: [1, 2]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 2 ms on both followers, member joins", <<: *light, faults: [{kind: {slow-disk: 2}, members: [1, 2]}, {kind: join, at_s: 5}]}
- {name: "sync 650 ms on both followers, steady", <<: *light, faults: [{kind: {slow-disk: 650}, members: [1, 2]}]}
- {name: "sync 650 ms on both followers, leader killed", <<: *light, faults: [{kind: {slow-disk: 650}, members: [1, 2]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 650 ms on both followers, member joins", <<: *light, faults: [{kind: {slow-disk: 650}, members: [1, 2]}, {kind: join, at_s: 5}]}
- {name: "sync 1500 ms on both followers, steady", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [1, 2]}]}
- {name: "sync 1500 ms on both followers, leader killed", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [1, 2]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "sync 1500 ms on both followers, member joins", <<: *light, faults: [{kind: {slow-disk: 1500}, members: [1, 2]}, {kind: join, at_s: 5}]}
- {name: "CPU throttled on leader, steady", <<: *light, faults: [{kind: throttled-cpu, members: [0]}]}
- {name: "CPU throttled on leader, leader killed", <<: *light, faults: [{kind: throttled-cpu, members: [0]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "CPU throttled on leader, member joins", <<: *light, faults: [{kind: throttled-cpu, members: [0]}, {kind: join, at_s: 5}]}
- {name: "CPU throttled on all, steady", <<: *light, faults: [{kind: throttled-cpu, members: [0, 1, 2]}]}
- {name: "CPU throttled on all, leader killed", <<: *light, faults: [{kind: throttled-cpu, members: [0, 1, 2]}, {kind: crash, members: [0], at_s: 5}]}
- {name: "CPU throttled on all, member joins", <<: *light, faults: [{kind: throttled-cpu, members: [0, 1, 2, 3]}, {kind: join, at_s: 5}]}

# Bursts of large puts average 4 MB/s, and fill a peer link for 0.8 s each.
- name: "peer links 10 MB/s 2 ms, steady"
  <<: &peer {<<: *light, preload: {keys: 700, bytes: 15000}, writers: [{per_s: 8, bytes: 500000, keys: 1, burst: 16}]}
  faults: [{kind: {slow-peer-links: {mbit: 80, round_trip_ms: 2}}}]
- {name: "peer links 10 MB/s 2 ms, leader killed", <<: *peer, faults: [{kind: {slow-peer-links: {mbit: 80, round_trip_ms: 2}}}, {kind: crash, members: [0], at_s: 5}]}
- {name: "peer links 10 MB/s 2 ms, member joins", <<: *peer, faults: [{kind: {slow-peer-links: {mbit: 80, round_trip_ms: 2}}}, {kind: join, at_s: 5}]}
- {name: "peer links 10 MB/s 100 ms, steady", <<: *peer, faults: [{kind: {slow-peer-links: {mbit: 80, round_trip_ms: 100}}}]}
- {name: "peer links 10 MB/s 100 ms, leader killed", <<: *peer, faults: [{kind: {slow-peer-links: {mbit: 80, round_trip_ms: 100}}}, {kind: crash, members: [0], at_s: 5}]}
- {name: "peer links 10 MB/s 100 ms, member joins", <<: *peer, faults: [{kind: {slow-peer-links: {mbit: 80, round_trip_ms: 100}}}, {kind: join, at_s: 5}]}

# Lists of 10 MB fill the connection that also carries the renewals of 96 leases, as behind an API server.
- name: "client links 10 MB/s 2 ms, steady"
  <<: &client {<<: *light, preload: {keys: 700, bytes: 14000}, lists_per_s: 1, endpoints: [1], leases: [{count: 96, ttl_s: 10, clients: 1}]}
  faults: [{kind: {slow-client-links: {mbit: 80, round_trip_ms: 2}}}]
- {name: "client links 10 MB/s 2 ms, leader killed", <<: *client, faults: [{kind: {slow-client-links: {mbit: 80, round_trip_ms: 2}}}, {kind: crash, members: [0], at_s: 5}]}
- {name: "client links 10 MB/s 2 ms, member joins", <<: *client, faults: [{kind: {slow-client-links: {mbit: 80, round_trip_ms: 2}}}, {kind: join, at_s: 5}]}
- {name: "client links 10 MB/s 100 ms, steady", <<: *client, faults: [{kind: {slow-client-links: {mbit: 80, round_trip_ms: 100}}}]}
- {name: "client links 10 MB/s 100 ms, leader killed", <<: *client, faults: [{kind: {slow-client-links: {mbit: 80, round_trip_ms: 100}}}, {kind: crash, members: [0], at_s: 5}]}
- {name: "client links 10 MB/s 100 ms, member joins", <<: *client, faults: [{kind: {slow-client-links: {mbit: 80, round_trip_ms: 100}}}, {kind: join, at_s: 5}]}

# The follower applies its backlog, with two compactions, faster than its watchers are served. None may be canceled.
- name: "follower paused during heavy writes"
  seconds: 30
  memory_mib: 64
  compaction: {every_s: 3}
  writers: [{per_s: 15, bytes: 200000, keys: 2}]
  watchers: [{kind: quiet, count: 3}]
  faults: [{kind: pause, members: [1], at_s: 10, for_s: 8}]

# Each sync of the copy costs 140 ms, and `etcdctl defrag` gives up after 5 s.
- name: "defragmentation on a follower with slow syncs"
  seconds: 30
  faults: [{kind: {slow-disk: 140}, members: [1]}]
  preload: {keys: 4000, bytes: 15000}
  commands: [{kind: defrag, member: 1, at_s: 10}]
