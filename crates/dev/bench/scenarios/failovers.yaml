# One of three members fails after a second, for the remaining 20 seconds. Member 0 leads.
- name: "failover: leader is isolated"
  <<: &steady {seconds: 21, puts_per_s: 20}
  faults: [{kind: isolated, members: [0], at_s: 1}]
- {name: "failover: follower is isolated", <<: *steady, faults: [{kind: isolated, members: [1], at_s: 1}]}
- {name: "failover: leader cannot send", <<: *steady, faults: [{kind: cannot-send, members: [0], at_s: 1}]}
- {name: "failover: follower cannot send", <<: *steady, faults: [{kind: cannot-send, members: [1], at_s: 1}]}
- {name: "failover: leader cannot receive", <<: *steady, faults: [{kind: cannot-receive, members: [0], at_s: 1}]}
- {name: "failover: follower cannot receive", <<: *steady, faults: [{kind: cannot-receive, members: [1], at_s: 1}]}
- {name: "failover: leader cannot send large packets", <<: *steady, faults: [{kind: cannot-send-large, members: [0], at_s: 1}]}
- {name: "failover: follower cannot send large packets", <<: *steady, faults: [{kind: cannot-send-large, members: [1], at_s: 1}]}
- {name: "failover: leader cannot receive large packets", <<: *steady, faults: [{kind: cannot-receive-large, members: [0], at_s: 1}]}
- {name: "failover: follower cannot receive large packets", <<: *steady, faults: [{kind: cannot-receive-large, members: [1], at_s: 1}]}
- {name: "failover: leader has a hung WAL", <<: *steady, faults: [{kind: hung-wal, members: [0], at_s: 1}]}
- {name: "failover: follower has a hung WAL", <<: *steady, faults: [{kind: hung-wal, members: [1], at_s: 1}]}
- {name: "failover: leader crashes", <<: *steady, faults: [{kind: crash, members: [0], at_s: 1}]}
- {name: "failover: follower crashes", <<: *steady, faults: [{kind: crash, members: [1], at_s: 1}]}
- {name: "failover: leader begins a rolling restart", <<: *steady, faults: [{kind: rolling-restart, members: [0, 1, 2], at_s: 1}]}
- {name: "failover: follower begins a rolling restart", <<: *steady, faults: [{kind: rolling-restart, members: [1, 2, 0], at_s: 1}]}

# Apply does not wait for the database until its pending batches fill their share of the memory budget.
# The bulk writer fills that share within a few seconds.
- name: "failover: leader has a hung database"
  <<: &bulk {<<: *steady, memory_mib: 64, writers: [{per_s: 10, bytes: 300000, keys: 10}]}
  faults: [{kind: hung-database, members: [0], at_s: 1}]
- {name: "failover: follower has a hung database", <<: *bulk, faults: [{kind: hung-database, members: [1], at_s: 1}]}

# The load goes only to the failing member, or the requests that etcd's followers lose would hide a leader's.
- {name: "failover: leader has a tunnel that restarts", <<: *steady, endpoints: [0], faults: [{kind: tunnel-down, members: [0], at_s: 1, for_s: 0.3}]}
- {name: "failover: follower has a tunnel that restarts", <<: *steady, endpoints: [1], faults: [{kind: tunnel-down, members: [1], at_s: 1, for_s: 0.3}]}

# The leader's WAL is slow, and a second fault makes it hard to elect a better leader.
- name: "failover: slow leader, successor reaches only it, one stall of 3 s"
  <<: *steady
  faults: [{kind: hung-wal, members: [0], at_s: 1, for_s: 3}, {kind: separated, members: [1, 2], at_s: 1}]
- name: "failover: slow leader, successor reaches only it, syncs of 1.5 s"
  <<: *steady
  faults: [{kind: {slow-wal: 1500}, members: [0], at_s: 1}, {kind: separated, members: [1, 2], at_s: 1}]
- name: "failover: slow leader, successor's database hangs, one stall of 3 s"
  <<: *steady
  faults: [{kind: hung-wal, members: [0], at_s: 1, for_s: 3}, {kind: hung-database, members: [1], at_s: 1}]
- name: "failover: slow leader, successor's database hangs, syncs of 1.5 s"
  <<: *steady
  faults: [{kind: {slow-wal: 1500}, members: [0], at_s: 1}, {kind: hung-database, members: [1], at_s: 1}]
- name: "failover: slow leader, cut off from one voter, one stall of 3 s"
  <<: *steady
  faults: [{kind: hung-wal, members: [0], at_s: 1, for_s: 3}, {kind: separated, members: [0, 2], at_s: 1}]
- name: "failover: slow leader, cut off from one voter, syncs of 1.5 s"
  <<: *steady
  faults: [{kind: {slow-wal: 1500}, members: [0], at_s: 1}, {kind: separated, members: [0, 2], at_s: 1}]
