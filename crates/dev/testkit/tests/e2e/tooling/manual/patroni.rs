//! Debian's Patroni and PostgreSQL keep running while they move to the v3 API, and while etcd is
//! replaced.

use std::process::Command;

use testkit::interop::{self, Version};
use testkit::ports::Port;
use testkit::{Skip, need, third_party};

use super::hosts::Hosts;
use super::migration::FROM_ETCD;
use super::page::scripts;

const PATRONICTL: &str = "patronictl -c /etc/patroni/config.yml";

/// Returns the directory of PostgreSQL's programs, after installing the packages if necessary.
fn install() -> Result<String, Skip> {
    static INSTALLING: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _guard = INSTALLING.lock();
    let script = "programs() { ls -d /usr/lib/postgresql/*/bin/initdb; }
        if ! { programs && command -v patroni && command -v curl; } >/dev/null 2>&1; then
          [ \"$(id -u)\" = 0 ] || as_root='sudo -n'
          $as_root apt-get update -qq
          $as_root env DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends \
            patroni python3-etcd postgresql curl
        fi >&2
        dirname \"$(programs | tail -n 1)\"";
    let output = third_party::prepare(Command::new("sh").args(["-ec", script]))?;
    Ok(output.out().trim().to_owned())
}

/// Three etcd members, and Patroni on the first hosts. Host 1 has the primary.
struct Site {
    hosts: Hosts,
    programs: String,
    rest_port: Port,
    sql_port: Port,
}

impl Site {
    fn new(version: Version, settings: &[&str]) -> Result<Self, Skip> {
        let programs = install()?;
        Ok(Self {
            hosts: Hosts::start(3, &interop::etcd(version)?, version.minor(), settings),
            programs,
            rest_port: Port::reserve(),
            sql_port: Port::reserve(),
        })
    }

    /// Starts a node. `store` is the first part of the section for etcd.
    fn start_node(&mut self, host: usize, store: &str) {
        let rest = self.rest_port.number();
        let sql = self.sql_port.number();
        let root = self.hosts.root(host);
        let programs = &self.programs;
        let root = root.display();
        let config = format!(
            "scope: demo
name: node{host}
{store}
  hosts: 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379
restapi:
  listen: 127.0.0.{host}:{rest}
  connect_address: 127.0.0.{host}:{rest}
bootstrap:
  dcs: {{ttl: 60, loop_wait: 1, retry_timeout: 20}}
  initdb: [no-sync, {{auth: trust}}]
  pg_hba: [host all all 127.0.0.0/8 trust, host replication all 127.0.0.0/8 trust]
postgresql:
  listen: 127.0.0.{host}:{sql}
  connect_address: 127.0.0.{host}:{sql}
  bin_dir: {programs}
  data_dir: {root}/pg/data
  pgpass: {root}/pg/pgpass
  parameters: {{unix_socket_directories: '', fsync: 'off'}}
  authentication:
    superuser: {{username: postgres, password: secret}}
    replication: {{username: replicator, password: secret}}
"
        );
        let config = self.hosts.localize(&config);
        self.hosts.write(host, "etc/patroni/config.yml", &config);
        let start = "chmod a+x ~/.. && mkdir -m 777 pg && systemctl start patroni";
        self.hosts.ok(host, start);
        self.wait_for_node(host);
    }

    fn wait_for_node(&mut self, host: usize) {
        let role = if host == 1 { "Leader" } else { "Replica" };
        let list = format!("{PATRONICTL} list | grep -E 'node{host} .*(running|streaming)'");
        self.hosts.eventually(host, &list, role);
    }

    /// Writes on the primary, and returns the time at which its server started.
    fn write(&mut self) -> String {
        let programs = &self.programs;
        let port = self.sql_port.number();
        let psql = format!(
            "{programs}/psql -qAt -h 127.0.0.1 -p {port} -U postgres \
             -c 'select txid_current() * 0, pg_postmaster_start_time()'"
        );
        self.hosts.ok(1, &psql)
    }

    /// Waits until Patroni has renewed the leader key a few more times.
    fn wait_for_renewals(&mut self) {
        let count = "grep -c 'the leader with the lock' $ROOT-patroni.log";
        let before: usize = self.hosts.run(1, count).1.trim().parse().unwrap();
        let wait = format!("[ $({count}) -ge {} ]", before + 3);
        self.hosts.eventually(1, &wait, "");
    }

    /// Runs a block that restarts an etcd member on each host in turn.
    fn roll(&mut self, block: &str) {
        for host in self.hosts.all() {
            self.hosts.ok(host, block);
            let health = "stele/etcdctl $LOGIN endpoint health";
            self.hosts.eventually(host, health, "");
            self.wait_for_renewals();
        }
    }

    /// Replaces etcd with Stele, and makes Patroni connect anew.
    fn replace_etcd(&mut self) {
        let [_, replace, _] = scripts(FROM_ETCD, "replace-the-members");
        self.roll(&replace);
        let check = "stele/etcdctl $LOGIN check migration";
        self.hosts
            .eventually(1, check, "All members already run Stele.");
        // Unless it is paused, Patroni stops PostgreSQL when it exits.
        self.hosts.ok(1, &format!("{PATRONICTL} pause --wait"));
        self.hosts.ok(1, "systemctl restart patroni");
        self.wait_for_renewals();
        self.hosts.ok(1, &format!("{PATRONICTL} resume --wait"));
        self.wait_for_renewals();
    }
}

impl Drop for Site {
    /// Stops PostgreSQL, which leaves the shell's process group. The shell may be hanging.
    fn drop(&mut self) {
        let stop = "kill -KILL $(cat host*/patroni.pid)
            kill -QUIT $(head -qn 1 host*/pg/data/postmaster.pid)
            while ls host*/pg/data/postmaster.pid; do sleep 0.1; done";
        let mut command = Command::new("timeout");
        command.args(["20", "bash", "-c", stop]);
        let _ = command.current_dir(self.hosts.shell.home()).output();
    }
}

#[test]
#[ignore = "takes minutes and installs packages: just clients"]
fn the_procedure_moves_patroni_from_v2_to_stele() {
    let mut site = need!(Site::new(Version::V34, &["ETCD_ENABLE_V2=true"]));
    site.start_node(1, "etcd:");
    site.start_node(2, "etcd:");
    let edit = format!("{PATRONICTL} edit-config --force -s maximum_lag_on_failover=12345");
    site.hosts.ok(1, &edit);
    let started = site.write();

    let [pause, switch, resume, delete] = scripts("docs/migrating/from-old-releases.md", "patroni");
    for host in [1, 1] {
        site.hosts.ok(host, &pause);
    }
    for host in [1, 1, 2, 2] {
        site.hosts.ok(host, &switch);
        site.wait_for_node(host);
    }
    for block in [&resume, &resume, &delete, &delete] {
        site.hosts.ok(1, block);
    }
    assert!(site.hosts.read(1, "dynamic.yaml").contains("12345"));
    site.hosts
        .eventually(1, "stele/etcdctl check migration", "no keys are visible");
    site.roll("sed -i /^ETCD_ENABLE_V2=/d /etc/default/etcd; systemctl restart etcd");
    site.replace_etcd();
    site.wait_for_node(2);
    assert_eq!(site.write(), started);
}

#[test]
#[ignore = "takes minutes and installs packages: just clients"]
fn patroni_keeps_running_through_a_recovery() {
    let mut site = need!(Site::new(Version::V37, &[]));
    for host in site.hosts.all() {
        let replace = "systemctl stop etcd && cp stele/etcd usr/bin/etcd && systemctl start etcd";
        site.hosts.ok(host, replace);
    }
    site.start_node(1, "etcd3:");
    let started = site.write();
    let edit = |lag| format!("{PATRONICTL} edit-config --force -s maximum_lag_on_failover={lag}");
    let shown = format!("curl -s 127.0.0.1:{}/config", site.rest_port.number());

    // Patroni sees revisions and a term that the survivor lacks.
    site.hosts.ok(1, "systemctl stop etcd");
    site.hosts.ok(2, "systemctl restart etcd");
    site.hosts.eventually(1, &edit(11111), "");
    site.hosts.eventually(1, &shown, "11111");
    for host in [2, 3] {
        site.hosts.ok(host, "systemctl stop etcd");
    }
    let recover = "stele/etcdutl recover data --apply && systemctl start etcd";
    site.hosts.ok(1, recover);
    site.hosts.eventually(1, &edit(22222), "");
    site.hosts.eventually(1, &shown, "22222");
    site.wait_for_renewals();
    assert_eq!(site.write(), started);
}

fn survives_the_replacement(version: Version, has_auth: bool) {
    let mut site = need!(Site::new(version, &[]));
    let mut store = "etcd3:".to_owned();
    if has_auth {
        let setup =
            "for line in 'user add root:secret' 'role add root' 'user grant-role root root' \
                'user add patroni:secret' 'role add patroni' 'user grant-role patroni patroni' \
                'role grant-permission --prefix patroni readwrite /service/' 'auth enable'; do
              stele/etcdctl --command-timeout=20s $line
            done
            LOGIN=--user=root:secret
            ! stele/etcdctl get any";
        site.hosts.ok(1, setup);
        store.push_str("\n  username: patroni\n  password: secret");
    }
    site.start_node(1, &store);
    let started = site.write();
    site.replace_etcd();
    assert_eq!(site.write(), started);
}

#[test]
#[ignore = "takes minutes and installs packages: just clients"]
fn patroni_keeps_its_primary_on_3_2() {
    // Patroni supports authentication from 3.3 on.
    survives_the_replacement(Version::V32, false);
}

#[test]
#[ignore = "takes minutes and installs packages: just clients"]
fn patroni_keeps_its_primary_on_3_3_with_authentication() {
    survives_the_replacement(Version::V33, true);
}

#[test]
#[ignore = "takes minutes and installs packages: just clients"]
fn patroni_keeps_its_primary_on_3_4_with_authentication() {
    survives_the_replacement(Version::V34, true);
}
