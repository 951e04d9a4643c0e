# The etcdctl commands of the wide benchmark. ../README.md describes the fields, the steps and the variables.

skipped:
  etcdctl lease revoke LEASE, -w protobuf: etcd fails to print it, so a case of its own has the format.

cases:
  # Keys
  - run: etcdctl get key/00000500
    formats: true
  - run: etcdctl get key/00000500
    via: [grpc-proxy, gateway, tls, auth]
  - run: etcdctl get key/ --prefix
    formats: true
    repeats: 1
  - run: etcdctl get key/ --prefix --hex
    formats: true
    repeats: 1
  - run: etcdctl get key/ --prefix --stream
    formats: true
    repeats: 1
  - run: etcdctl get key/ --prefix --keys-only
    formats: true
    repeats: 1
  - run: etcdctl get key/ --prefix --print-value-only
    repeats: 1
  - run: etcdctl get key/ --prefix --sort-by=VALUE
    repeats: 1
  - run: etcdctl get key/ --prefix --decode
    etcd: etcdctl get key/ --prefix
    repeats: 1
  - run: etcdctl get key/ --prefix --count-only --write-out=fields
  - run: etcdctl put new/$N < $VALUE
    formats: true
    floor: sync
  - run: etcdctl put new/$N < $VALUE
    via: [grpc-proxy, gateway, tls, auth]
    floor: sync
  - run: etcdctl txn < version("key/last") = "1"\n\nput new/$N one\nget key/last\n\n\n
    formats: true
    floor: sync
  - run: etcdctl del new/$N
    before: Put {"key":'new/$N',"value":'$VALUE'}
    formats: true
    floor: sync
  - run: etcdctl del key/ --prefix --prev-kv
    formats: true
    spoils: true
    repeats: 1
  - run: etcdctl compaction $REV --physical
    before: Put {"key":'new/0',"value":'$VALUE'}
    floor: sync
    repeats: 1
  - run: etcdctl watch key/ --prefix --rev=1 > key/last
    formats: true
    repeats: 1
  - run: &mirror etcdctl make-mirror $URL --prefix=key/00000 --dest-prefix=copy/ >> copy/
    after: &delete-copy DeleteRange {"key":'copy/',"range_end":'copy0'}
    repeats: 1
  - run: etcdctl du key/
    etcd: etcdctl get key/ --prefix
    formats: true
    repeats: 1
  - run: etcdctl undelete key/ --prefix
    etcd: etcdctl get key/ --prefix --rev=$LOADED --keys-only
    before: DeleteRange {"key":'key/',"range_end":'key0'}
    formats: true
    spoils: true
    repeats: 1
  # make-mirror is etcd's only command that reads keys and writes them again.
  - run: etcdctl undelete key/00000 --prefix --apply
    before: DeleteRange {"key":'key/00000',"range_end":'key/00001'}
    etcd: *mirror
    etcd_before: ""
    after: *delete-copy
    formats: true
    spoils: true
    repeats: 1

  # Leases, locks and elections
  - run: etcdctl lease grant 3600
    formats: true
    floor: sync
  - run: etcdctl lease revoke $LEASE
    before: &grant LeaseGrant {"ID":$LEASE,"TTL":3600}
    formats: true
    floor: sync
  - run: etcdctl lease revoke $LEASE --write-out=protobuf
    etcd: etcdctl lease revoke $LEASE
    before: *grant
    floor: sync
  - run: etcdctl lease keep-alive 1 --once
    formats: true
  - run: etcdctl lease timetolive 1 --keys
    formats: true
  - run: etcdctl lease list
    formats: true
  - run: etcdctl lock lock$N true
    floor: sync
  # Three letters have the same base64 as a prefix of the key.
  - run: etcdctl lock own$N > own
    formats: true
    floor: sync
    spoils: true
  - run: etcdctl elect vote$N winner > winner
    formats: true
    floor: sync
    spoils: true
  - run: etcdctl elect elected --listen > winner
    formats: true

  # Members
  - run: etcdctl member list
    formats: true
  - run: etcdctl member add new --learner --peer-urls=$PEER
    after: &remove-member MemberRemove {"ID":$OTHER}
    formats: true
    floor: commit
    repeats: 1
  - run: etcdctl member remove $OTHER
    before: &add-member MemberAdd {"peerURLs":["$PEER"],"isLearner":true}
    formats: true
    floor: commit
    repeats: 1
  - run: etcdctl member update $OTHER --peer-urls=$PEER
    before: *add-member
    after: *remove-member
    formats: true
    floor: commit
    repeats: 1
  - run: etcdctl member promote $OTHER
    site: learner
    formats: true
    floor: commit
    spoils: true
    repeats: 1
  - run: etcdctl move-leader $OTHER
    after: etcdctl --endpoints=$ENDPOINTS move-leader $SELF
    site: cluster
    formats: true
    repeats: 1

  # Maintenance
  - run: etcdctl alarm list
    formats: true
  - run: etcdctl alarm disarm
    before: Alarm {"action":"ACTIVATE","alarm":"NOSPACE","memberID":$SELF}
    formats: true
    floor: sync
    repeats: 1
  - run: etcdctl defrag
    floor: copy
    spoils: true
    repeats: 1
  - run: etcdctl snapshot save snapshot.db
    via: [grpc, tls]
    floor: copy
    repeats: 1
  - run: etcdctl endpoint health
    formats: true
  - run: etcdctl endpoint status
    formats: true
  - run: etcdctl endpoint hashkv
    formats: true
    floor: read
    repeats: 1
  - run: etcdctl endpoint top --interval=0
    etcd: curl --silent --fail --noproxy * $METRICS/metrics
    formats: true
  # etcdctl reads one member at a time, so its user reads all keys three times and compares them.
  - run: etcdctl endpoint diff --cluster
    etcd: |
      etcdctl get key/ --prefix --consistency=s
      etcdctl get key/ --prefix --consistency=s
      etcdctl get key/ --prefix --consistency=s
    site: cluster
    formats: true
    repeats: 1
  - run: etcdctl status
    etcd: |
      etcdctl member list
      etcdctl endpoint health --cluster
      etcdctl endpoint status --cluster
      etcdctl alarm list
    site: cluster
    formats: true
    repeats: 1
  - run: etcdctl check migration
    etcd: |
      etcdctl endpoint health --cluster
      etcdctl endpoint status --cluster
      etcdctl endpoint hashkv --cluster
      etcdctl alarm list
    site: cluster
    formats: true
    repeats: 1
  - run: etcdctl check perf
    spoils: true
    ignores_size: true
    repeats: 1
  - run: etcdctl check datascale
    spoils: true
    ignores_size: true
    repeats: 1
  - run: etcdctl downgrade validate 3.6
    formats: true
  - run: etcdctl downgrade enable 3.6
    formats: true
    floor: sync
    spoils: true
    repeats: 1
  - run: etcdctl downgrade cancel
    before: Downgrade {"action":"ENABLE","version":"3.6"}
    formats: true
    floor: sync
    spoils: true
    repeats: 1
  - run: etcdctl backup status
    etcd: etcdutl snapshot status $SNAPSHOT
    site: extended
    formats: true
    repeats: 1
  - run: etcdctl backup now
    etcd: etcdctl snapshot save backup.db
    before: &change Put {"key":'new/0',"value":'$VALUE'}
    site: extended
    formats: true
    repeats: 1
  - run: etcdctl backup now --full
    etcd: etcdctl snapshot save backup.db
    before: *change
    site: extended
    floor: copy
    spoils: true
    repeats: 1
  # The console is timed until it has reached the member and printed its URL.
  - run: etcdctl console > http://127.0.0.1
    etcd: etcdctl endpoint status
    site: extended

  # Users and roles
  - run: etcdctl auth status
    formats: true
  - run: etcdctl auth enable
    before: AuthDisable
    site: auth
    floor: commit
    repeats: 1
  - run: etcdctl auth disable
    after: AuthEnable
    site: auth
    floor: bcrypt
    repeats: 1
  - run: etcdctl auth export
    etcd: |
      etcdctl auth status
      etcdctl user list
      etcdctl user get root
      etcdctl user get app
      etcdctl role list
      etcdctl role get root
      etcdctl role get all
  - run: etcdctl auth apply roles$N.yaml
    before: 'tee roles$N.yaml < roles: [{name: r$N, permissions: [{access: read, key: a}]}]'
    etcd: |
      etcdctl role add r$N
      etcdctl role grant-permission r$N read a
    after: &delete-role RoleDelete {"role":"r$N"}
    floor: commit
  - run: etcdctl user add u$N:secret
    after: &delete-user UserDelete {"name":"u$N"}
    formats: true
    floor: bcrypt
    repeats: 3
  - run: etcdctl user passwd u$N --interactive=false < other\n
    before: UserAdd {"name":"u$N","password":"secret"}
    after: *delete-user
    formats: true
    floor: bcrypt
    repeats: 3
  - run: etcdctl user delete u$N
    before: &add-user UserAdd {"name":"u$N","options":{"no_password":true}}
    formats: true
    floor: commit
  - run: etcdctl user grant-role u$N all
    before: *add-user
    after: *delete-user
    formats: true
    floor: commit
  - run: etcdctl user revoke-role u$N all
    before: |
      UserAdd {"name":"u$N","options":{"no_password":true}}
      UserGrantRole {"user":"u$N","role":"all"}
    after: *delete-user
    formats: true
    floor: commit
  - run: etcdctl user get app
    formats: true
  - run: etcdctl user list
    formats: true
  - run: etcdctl role add r$N
    after: *delete-role
    formats: true
    floor: commit
  - run: etcdctl role delete r$N
    before: &add-role RoleAdd {"name":"r$N"}
    formats: true
    floor: commit
  - run: etcdctl role grant-permission r$N read a
    before: *add-role
    after: *delete-role
    formats: true
    floor: commit
  - run: etcdctl role revoke-permission r$N a
    before: |
      RoleAdd {"name":"r$N"}
      RoleGrantPermission {"name":"r$N","perm":{"key":'a'}}
    after: *delete-role
    formats: true
    floor: commit
  - run: etcdctl role get all
    formats: true
  - run: etcdctl role list
    formats: true

  # Commands that need no server
  - {run: etcdctl version, site: files, ignores_size: true}
  - {run: etcdctl help, site: files, ignores_size: true}
  - {run: etcdctl options, site: files, ignores_size: true}
  - {run: etcdctl completion bash, site: files, ignores_size: true}
