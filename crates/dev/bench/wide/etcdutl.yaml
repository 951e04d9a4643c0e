# The etcdutl commands of the wide benchmark. ../README.md describes the fields, the steps and the variables.

cases:
  # Snapshots and data directories
  - {run: etcdutl snapshot status $SNAPSHOT, site: files, formats: true, floor: read, repeats: 1}
  - {run: etcdutl snapshot restore $SNAPSHOT --data-dir=new, site: files, floor: copy, repeats: 1}
  - {run: etcdutl hashkv $DB, site: files, formats: true, floor: read, repeats: 1}
  - {run: etcdutl defrag --data-dir=data, before: &copy cp -a $DATA data, site: files, floor: copy, repeats: 1}
  - {run: etcdutl migrate --data-dir=data --target-version=3.6, before: *copy, site: files, repeats: 1}
  - run: etcdutl backup --data-dir=data --backup-dir=new
    etcd: etcdutl-3.5 backup --data-dir=data --backup-dir=new --with-v3
    before: *copy
    site: files
    floor: copy
    repeats: 1
  # etcd's side leaves out the WAL, for the reason given at `dump wal`.
  - run: etcdutl check $DATA
    etcd: |
      bbolt check $DB
      etcdutl hashkv $DB
    site: files
    floor: read
    repeats: 1
  - run: etcdutl recover data
    etcd: etcdutl snapshot status data/member/snap/db
    before: *copy
    site: files
    formats: true
    floor: read
    repeats: 1
  - run: etcdutl recover data --apply
    etcd: etcdutl snapshot restore data/member/snap/db --data-dir=new --skip-hash-check --bump-revision=1000 --mark-compacted
    before: *copy
    site: files
    formats: true
    floor: copy
    repeats: 1
  - run: etcdutl migrate-v2 m1.etcd
    etcd: &migrate-v2 etcdctl-3.4 migrate --data-dir=m1.etcd
    before: &unpack tar -xzf $REPOSITORY/crates/dev/testkit/data/old-directories/3.3.27-v2only.tar.gz
    site: files
    ignores_size: true
    repeats: 1
  - run: etcdutl migrate-kubernetes m1.etcd --target-storage=etcd3
    etcd: *migrate-v2
    before: *unpack
    site: files
    ignores_size: true
    repeats: 1

  # Dumps
  - {run: etcdutl dump db $DATA key, etcd: etcd-dump-db iterate-bucket $DATA key, site: files, repeats: 1}
  - {run: etcdutl dump db $DATA key --decode, etcd: etcd-dump-db iterate-bucket $DATA key --decode, site: files, repeats: 1}
  - {run: etcdutl dump db $DATA --hash, etcd: etcd-dump-db hash $DATA, site: files, floor: read, repeats: 1}
  # etcd-dump-logs 3.7.3 panics on this WAL, so etcd's side prints the same writes from the database.
  - {run: etcdutl dump wal $DATA, etcd: etcd-dump-db iterate-bucket $DATA key --decode, site: files, repeats: 1}
  - run: etcdutl dump snap data
    etcd: etcd-dump-logs data
    before: etcdutl snapshot restore $SNAPSHOT --data-dir=data
    site: files
    repeats: 1
  - run: etcdutl dump metrics $METRICS/metrics
    etcd: curl --silent --fail --noproxy * $METRICS/metrics

  # Continuous backups. With etcd, the backup is a snapshot, and the history is on the server.
  - {run: etcdutl backup list $BACKUP, etcd: &status etcdutl snapshot status $SNAPSHOT, site: extended, formats: true, repeats: 1}
  - {run: etcdutl backup verify $BACKUP, etcd: *status, site: extended, formats: true, floor: read, repeats: 1}
  - {run: etcdutl backup prune $BACKUP, etcd: *status, site: extended, formats: true, repeats: 1}
  - run: etcdutl backup restore $BACKUP --data-dir=new
    etcd: etcdutl snapshot restore $SNAPSHOT --data-dir=new
    site: extended
    formats: true
    floor: copy
    repeats: 1
  - run: etcdutl backup history $BACKUP key/last
    etcd: |
      etcdutl snapshot restore $SNAPSHOT --data-dir=new
      etcdctl watch key/last --rev=1 > key/last
    site: extended
    formats: true
    repeats: 1
  - run: etcdutl backup diff $BACKUP --from=$LOADED
    before: |
      Put {"key":'key/00000001',"value":'$VALUE'}
      BackupNow
    etcd: |
      etcdutl snapshot restore $SNAPSHOT --data-dir=new
      etcdctl get key/ --prefix --rev=$LOADED
      etcdctl get key/ --prefix
    etcd_before: Put {"key":'key/00000001',"value":'$VALUE'}
    site: extended
    formats: true
    repeats: 1

  # Database files
  - {run: etcdutl bbolt bench --count=100000, etcd: bbolt bench --count=100000, site: files, ignores_size: true, repeats: 1}
  - {run: etcdutl bbolt version, etcd: bbolt version, site: files, ignores_size: true}
  - {run: etcdutl bbolt buckets $DB, etcd: bbolt buckets $DB, site: files}
  - {run: etcdutl bbolt info $DB, etcd: bbolt info $DB, site: files}
  - {run: etcdutl bbolt dump $DB 0, etcd: bbolt dump $DB 0, site: files}
  - {run: etcdutl bbolt get $DB meta term, etcd: bbolt get $DB meta term, site: files}
  - {run: etcdutl bbolt check $DB, etcd: bbolt check $DB, site: files, repeats: 1}
  - {run: etcdutl bbolt inspect $DB, etcd: bbolt inspect $DB, site: files, repeats: 1}
  - {run: etcdutl bbolt keys $DB key, etcd: bbolt keys $DB key, site: files, repeats: 1}
  - {run: etcdutl bbolt page $DB --all, etcd: bbolt page $DB --all, site: files, repeats: 1}
  - {run: etcdutl bbolt pages $DB, etcd: bbolt pages $DB, site: files, repeats: 1}
  - {run: etcdutl bbolt stats $DB, etcd: bbolt stats $DB, site: files, repeats: 1}
  - {run: etcdutl bbolt compact -o new $DB, etcd: bbolt compact -o new $DB, site: files, floor: copy, repeats: 1}
  # In a compacted file, page 2 is a leaf.
  - run: etcdutl bbolt page-item db 2 0
    etcd: bbolt page-item db 2 0
    before: &compact bbolt compact -o db $DB
    site: files
    repeats: 1
  - run: etcdutl bbolt surgery clear-page db --pageId=2 --output=new
    etcd: bbolt surgery clear-page db --pageId=2 --output=new
    before: *compact
    site: files
    floor: copy
    repeats: 1
  - run: etcdutl bbolt surgery clear-page-elements db --pageId=2 --from-index=0 --to-index=1 --output=new
    etcd: bbolt surgery clear-page-elements db --pageId=2 --from-index=0 --to-index=1 --output=new
    before: *compact
    site: files
    floor: copy
    repeats: 1
  - run: etcdutl bbolt surgery copy-page db --from-page=2 --to-page=3 --output=new
    etcd: bbolt surgery copy-page db --from-page=2 --to-page=3 --output=new
    before: *compact
    site: files
    floor: copy
    repeats: 1
  - run: etcdutl bbolt surgery revert-meta-page $DB --output=new
    etcd: bbolt surgery revert-meta-page $DB --output=new
    site: files
    floor: copy
    repeats: 1
  - run: etcdutl bbolt surgery freelist abandon $DB --output=new
    etcd: bbolt surgery freelist abandon $DB --output=new
    site: files
    floor: copy
    repeats: 1
  - run: etcdutl bbolt surgery freelist rebuild db --output=new
    etcd: bbolt surgery freelist rebuild db --output=new
    before: bbolt surgery freelist abandon $DB --output=db
    site: files
    floor: copy
    repeats: 1
  - run: etcdutl bbolt surgery meta update $DB --fields=pageSize:4096 --output=new
    etcd: bbolt surgery meta update $DB --fields=pageSize:4096 --output=new
    site: files
    floor: copy
    repeats: 1
  - {run: etcdutl bbolt surgery meta validate $DB, etcd: bbolt surgery meta validate $DB, site: files}

  # Certificates. etcd has no command for them, so its users run OpenSSL once for each.
  - run: &init etcdutl init m1=127.0.0.1 m2=127.0.0.2 m3=127.0.0.3
    etcd: &issue-all |
      openssl req -x509 -noenc -newkey ec -pkeyopt group:P-256 -keyout ca.key -out ca.crt -subj /CN=ca
      openssl req -x509 -noenc -newkey ec -pkeyopt group:P-256 -keyout m1.key -out m1.crt -subj /CN=m1 -CA ca.crt -CAkey ca.key
      openssl req -x509 -noenc -newkey ec -pkeyopt group:P-256 -keyout m2.key -out m2.crt -subj /CN=m2 -CA ca.crt -CAkey ca.key
      openssl req -x509 -noenc -newkey ec -pkeyopt group:P-256 -keyout m3.key -out m3.crt -subj /CN=m3 -CA ca.crt -CAkey ca.key
      openssl req -x509 -noenc -newkey ec -pkeyopt group:P-256 -keyout root.key -out root.crt -subj /CN=root -CA ca.crt -CAkey ca.key
    site: files
    ignores_size: true
    repeats: 1
  - run: etcdutl cert issue app
    before: *init
    etcd: openssl req -x509 -noenc -newkey ec -pkeyopt group:P-256 -keyout app.key -out app.crt -subj /CN=app -CA ca.crt -CAkey ca.key
    etcd_before: *issue-all
    site: files
    ignores_size: true
    repeats: 1
  - run: etcdutl cert renew m1
    before: *init
    etcd: openssl req -x509 -key m1.key -out new.crt -subj /CN=m1 -CA ca.crt -CAkey ca.key
    etcd_before: *issue-all
    site: files
    ignores_size: true
    repeats: 1

  - {run: etcdutl version, site: files, ignores_size: true}
  - {run: etcdutl help, site: files, ignores_size: true}
  - {run: etcdutl completion bash, site: files, ignores_size: true}
