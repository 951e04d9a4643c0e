# The calls of the wide benchmark. ../README.md describes the fields, the steps and the variables.

# The data set has key/00000000 and so on, and then this. The leases 1 and 2 never expire.
setup: |
  Put {"key":'key/last',"value":'$VALUE'}
  LeaseGrant {"ID":1,"TTL":1000000000}
  LeaseGrant {"ID":2,"TTL":1000000000}
  Put {"key":'leased',"value":'$VALUE',"lease":1}
  Campaign {"name":'elected',"lease":2,"value":'winner'}
  RoleAdd {"name":"root"}
  UserAdd {"name":"root","password":"secret"}
  UserGrantRole {"user":"root","role":"root"}
  RoleAdd {"name":"all"}
  RoleGrantPermission {"name":"all","perm":{"permType":"READWRITE","key":"AA==","range_end":"AA=="}}
  UserAdd {"name":"app","password":"secret"}
  UserGrantRole {"user":"app","role":"all"}
  etcdctl snapshot save $SNAPSHOT

skipped:
  HealthCheck, grpc-proxy: &no-health etcd's grpc-proxy does not have the Health service.
  HealthList, grpc-proxy: *no-health
  HealthWatch, grpc-proxy: *no-health
  MemberPromote, grpc-proxy: etcd's grpc-proxy does not implement it.

cases:
  # Keys
  - run: Range {"key":'key/00000500'}
  - run: Range {"key":'key/00000500',"serializable":true}
    with: serializable
  - run: Range {"key":'key/00000500'}
    with: 100 at once
    concurrency: 100
    repeats: 1000
  - run: Range {"key":'key/00000500'}
    with: new connection
    reconnects: true
  - run: Range {"key":'key/',"range_end":'key0'}
    with: all keys
    repeats: 1
  - run: Range {"key":'key/',"range_end":'key0',"keys_only":true}
    with: keys only
    repeats: 1
  - run: Range {"key":'key/',"range_end":'key0',"count_only":true}
    with: count
    repeats: 10
  - run: Range {"key":'key/',"range_end":'key0',"limit":500,"revision":$LOADED}
    with: page of 500
    repeats: 3
  - run: Range {"key":'key/',"range_end":'key0',"limit":10,"sort_target":"VALUE","sort_order":"DESCEND"}
    with: sorted by value
    repeats: 1
  - run: RangeStream {"key":'key/',"range_end":'key0'}
    via: [grpc, client, gateway, tls, auth]
    repeats: 1
  # etcd's grpc-proxy does not have RangeStream.
  - run: RangeStream {"key":'key/',"range_end":'key0'}
    etcd: Range {"key":'key/',"range_end":'key0'}
    via: [grpc-proxy]
    repeats: 1
  - run: Put {"key":'new/$N',"value":'$VALUE'}
    floor: sync
  - run: Put {"key":'new/$N',"value":'$VALUE'}
    with: 100 at once
    concurrency: 100
    repeats: 500
    after: DeleteRange {"key":'new/$N'}
  - run: Txn {"compare":[{"key":'key/last',"target":"VERSION","version":1}],"success":[{"request_put":{"key":'new/$N',"value":'$VALUE'}}]}
    floor: sync
  - run: Txn {"success":[{"request_range":{"key":'key/00000001'}},{"request_range":{"key":'key/00000500'}}]}
    with: reads
  - run: DeleteRange {"key":'new/$N'}
    before: Put {"key":'new/$N',"value":'$VALUE'}
    floor: sync
  - run: DeleteRange {"key":'key/',"range_end":'key0'}
    with: all keys
    via: [grpc]
    spoils: true
    repeats: 1
  - run: Compact {"revision":$REV,"physical":true}
    before: Put {"key":'new/0',"value":'$VALUE'}
    floor: sync
    repeats: 1
  - run: Watch {"create_request":{"key":'key/',"range_end":'key0',"start_revision":1}} > key/last
    with: all history
    repeats: 1
  - run: Watch {"create_request":{"key":'key/last',"start_revision":1}} > key/last
    with: 200 at once
    concurrency: 200
    repeats: 200

  # Leases
  - run: LeaseGrant {"ID":$LEASE,"TTL":3600}
    after: LeaseRevoke {"ID":$LEASE}
    floor: sync
  - run: LeaseRevoke {"ID":$LEASE}
    before: |
      LeaseGrant {"ID":$LEASE,"TTL":3600}
      Put {"key":'new/$N',"lease":$LEASE}
    floor: sync
  # Each repeat has its own lease. If etcd's grpc-proxy still renews a lease for the previous stream,
  # it responds only after a third of the TTL.
  - run: LeaseKeepAlive {"ID":$LEASE}
    before: LeaseGrant {"ID":$LEASE,"TTL":3600}
    after: LeaseRevoke {"ID":$LEASE}
    repeats: 20
  - run: LeaseTimeToLive {"ID":1,"keys":true}
  - run: LeaseLeases

  # Members
  - run: MemberList {"linearizable":true}
  - run: &add-member MemberAdd {"peerURLs":["$PEER"],"isLearner":true}
    after: &remove-member MemberRemove {"ID":$OTHER}
    floor: commit
    repeats: 1
  - run: *remove-member
    before: *add-member
    floor: commit
    repeats: 1
  - run: MemberUpdate {"ID":$OTHER,"peerURLs":["$PEER"]}
    before: *add-member
    after: *remove-member
    floor: commit
    repeats: 1
  - run: MemberPromote {"ID":$OTHER}
    site: learner
    spoils: true
    floor: commit
    repeats: 1
  - run: MoveLeader {"targetID":$OTHER}
    after: etcdctl --endpoints=$ENDPOINTS move-leader $SELF
    site: cluster
    repeats: 1

  # Maintenance
  - run: Alarm {"action":"GET"}
    floor: sync
  - run: Status
  - run: Hash
    floor: read
    repeats: 1
  - run: HashKv
    floor: read
    repeats: 1
  - run: Snapshot
    floor: read
    repeats: 1
  - run: Defragment
    floor: copy
    spoils: true
    repeats: 1
  - run: Downgrade {"action":"VALIDATE","version":"3.6"}
  - run: HealthCheck
  - run: HealthList
  - run: HealthWatch
  - run: GET $METRICS/metrics
  - run: GET $METRICS/health
  - run: GET $METRICS/livez
  - run: GET $METRICS/readyz
  - run: GET $URL/version

  # Users and roles. Even their reads go through the log, and a change also waits for a commit of the
  # database, which takes two more syncs.
  - run: Authenticate {"name":"app","password":"secret"}
    site: auth
    floor: bcrypt
    repeats: 3
  - run: AuthEnable
    before: AuthDisable
    site: auth
    floor: commit
    repeats: 1
  - run: AuthDisable
    after: AuthEnable
    site: auth
    floor: commit
    repeats: 1
  - run: AuthStatus
    floor: sync
  - run: UserGet {"name":"app"}
    floor: sync
  - run: UserList
    floor: sync
  - run: UserAdd {"name":"u$N","password":"secret"}
    after: &delete-user UserDelete {"name":"u$N"}
    floor: bcrypt
    repeats: 3
  - run: *delete-user
    before: &add-user UserAdd {"name":"u$N","options":{"no_password":true}}
    floor: commit
  - run: UserChangePassword {"name":"u$N","password":"other"}
    before: UserAdd {"name":"u$N","password":"secret"}
    after: *delete-user
    floor: bcrypt
    repeats: 3
  - run: UserGrantRole {"user":"u$N","role":"all"}
    before: *add-user
    after: *delete-user
    floor: commit
  - run: UserRevokeRole {"name":"u$N","role":"all"}
    before: |
      UserAdd {"name":"u$N","options":{"no_password":true}}
      UserGrantRole {"user":"u$N","role":"all"}
    after: *delete-user
    floor: commit
  - run: RoleGet {"role":"all"}
    floor: sync
  - run: RoleList
    floor: sync
  - run: &add-role RoleAdd {"name":"r$N"}
    after: &delete-role RoleDelete {"role":"r$N"}
    floor: commit
  - run: *delete-role
    before: *add-role
    floor: commit
  - run: RoleGrantPermission {"name":"r$N","perm":{"key":'a'}}
    before: *add-role
    after: *delete-role
    floor: commit
  - run: RoleRevokePermission {"role":"r$N","key":'a'}
    before: |
      RoleAdd {"name":"r$N"}
      RoleGrantPermission {"name":"r$N","perm":{"key":'a'}}
    after: *delete-role
    floor: commit

  # Locks and elections
  - run: Lock {"name":'lock$N',"lease":$LEASE}
    before: &grant LeaseGrant {"ID":$LEASE,"TTL":3600}
    after: &revoke LeaseRevoke {"ID":$LEASE}
    floor: sync
  - run: |
      Lock {"name":'lock',"lease":$LEASE}
      Unlock {"key":'lock/$HEX'}
    with: 100 contenders
    concurrency: 100
    before: *grant
    after: *revoke
  - run: Unlock {"key":'lock$N/$HEX'}
    before: |
      LeaseGrant {"ID":$LEASE,"TTL":3600}
      Lock {"name":'lock$N',"lease":$LEASE}
    after: *revoke
    floor: sync
  - run: Campaign {"name":'vote$N',"lease":$LEASE,"value":'one'}
    before: *grant
    after: *revoke
    floor: sync
  - run: Proclaim {"leader":{"name":'vote$N',"key":'vote$N/$HEX',"rev":$REV,"lease":$LEASE},"value":'two'}
    before: &campaign |
      LeaseGrant {"ID":$LEASE,"TTL":3600}
      Campaign {"name":'vote$N',"lease":$LEASE,"value":'one'}
    after: *revoke
    floor: sync
  - run: Resign {"leader":{"name":'vote$N',"key":'vote$N/$HEX',"rev":$REV,"lease":$LEASE}}
    before: *campaign
    after: *revoke
    floor: sync
  - run: Leader {"name":'elected'}
  - run: Observe {"name":'elected'}

  # Calls that etcd does not have
  - run: Top
    etcd: GET $METRICS/metrics
  - run: Usage {"prefix":'key/'}
    etcd: Range {"key":'key/',"range_end":'key0',"limit":10000}
    repeats: 1
  - run: StoredRange {"key":'key/',"range_end":'key0',"limit":500}
    etcd: Range {"key":'key/',"range_end":'key0',"limit":500,"serializable":true}
    repeats: 3
  - run: BackupStatus
    etcd: Status
    site: extended
  - run: BackupNow
    etcd: etcdctl snapshot save backup.db
    before: Put {"key":'new/0',"value":'$VALUE'}
    site: extended
    repeats: 1
