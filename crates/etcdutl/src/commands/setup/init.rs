//! `etcdutl init`.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use cli::{Command, Failure, Flag, Invocation};

use super::steps::Steps;
use super::{DIR, VALID_FOR, valid_until, validity};
use crate::commands::interruptible;
use crate::setup::{ADMIN, Backups, DATA, Host, Member, NewCluster, Placement, Ports};

const BACKUP_URL: Flag<String> = Flag::text(
    "backup-url",
    "",
    "Writes encrypted backups to this `URL`: file:///PATH on a volume that all hosts mount, or s3://BUCKET/PREFIX",
);
const SAN: Flag<Vec<String>> = Flag::list(
    "san",
    &[],
    "Further `names` or addresses by which clients reach the members, such as those of a load balancer",
);
const LOCAL: Flag<bool> = Flag::switch(
    "local",
    "Runs all members on this machine, from their folders and without systemd",
);
const CONFIG_DIR: Flag<String> = Flag::text(
    "config-dir",
    "/etc/etcd",
    "The `directory` for the certificates on each host",
);
const DATA_DIR: Flag<String> = Flag::text(
    "data-dir",
    "/var/lib/etcd/default",
    "The data `directory` on each host. With --local, it is the parent of the members' data directories, by default in --dir",
);
const CLIENT_PORT: Flag<u32> = Flag::uint32(
    "client-port",
    Ports::DEFAULT.client as u32,
    "The `port` for clients",
);
const PEER_PORT: Flag<u32> = Flag::uint32(
    "peer-port",
    Ports::DEFAULT.peer as u32,
    "The `port` for the other members",
);
const METRICS_PORT: Flag<u32> = Flag::uint32(
    "metrics-port",
    Ports::DEFAULT.metrics as u32,
    "The `port` for metrics and health checks",
);

pub(in crate::commands) fn command() -> Command {
    Command::new(
        "init <name>=<host>...",
        "Writes the certificates and settings of a new, secure cluster",
    )
    .long(
        "Writes the files of a new cluster with TLS and authentication, and prints the steps that \
         start it. Each member gets a folder for its host. The folder admin stays with you: it has \
         both certificate authorities (CAs), the certificate of the user root, and the private key \
         of the backups. The command overwrites nothing, and opens no connection.\n\n\
         A host is an IPv4 address, an IPv6 address or a host name. With NAME=HOST:PORT, that \
         member serves clients on PORT, and peers and metrics on the next two ports.\n\n\
         Later, `etcdutl cert` adds users and members, and renews the certificates.",
    )
    .examples(
        "  # Write the files for three hosts with TLS and authentication, and print the remaining steps.\n  \
         # This overwrites nothing, and opens no connection. A host is an IP address or a name.\n  \
         etcdutl init m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3\n\n  \
         # Add the name of a load balancer, and encrypted backups.\n  \
         etcdutl init m1=a.example.com m2=b.example.com m3=c.example.com --san etcd.example.com \\\n    \
         --backup-url s3://backups/prod-1\n\n  \
         # Run on this machine. HOST:PORT is for clients; peers and metrics get the next two ports.\n  \
         etcdutl init --local m1=localhost:2379 m2=localhost:22379 m3=localhost:32379\n\n  \
         # Later, add users and members, and renew the certificates.\n  \
         etcdutl cert --help",
    )
    .flag(&DIR)
    .flag(&VALID_FOR)
    .flag(&BACKUP_URL)
    .flag(&SAN)
    .flag(&LOCAL)
    .flag(&CONFIG_DIR)
    .flag(&DATA_DIR)
    .flag(&CLIENT_PORT)
    .flag(&PEER_PORT)
    .flag(&METRICS_PORT)
    .run(run)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let dir = PathBuf::from(call.flags.get(&DIR));
    if dir.as_os_str().is_empty() {
        return Err(Failure::arguments("--dir must not be empty"));
    }
    let root = std::path::absolute(&dir)?;
    let cluster = describe(call, &root)?;
    let expiry = interruptible(|interrupt| cluster.create(&root, interrupt))?;

    let (shown, admin) = (dir.display(), dir.join(ADMIN));
    let until = valid_until(expiry);
    writeln!(call.out, "Created {shown}. Its certificates are {until}.")?;
    let keys = match cluster.backups {
        Some(_) => "the keys of the CAs, and the only key that decrypts the backups",
        None => "the keys of the CAs",
    };
    writeln!(
        call.out,
        "Keep a safe copy: {} has {keys}.",
        admin.display()
    )?;
    let steps =
        Steps::new(&dir, &cluster.placement).form(&cluster.members, cluster.backups.as_ref());
    write!(call.out, "{steps}")?;
    if !cluster.placement.is_local() && cluster.members[0].host.is_loopback() {
        writeln!(
            call.err,
            "\nNote: these files are for hosts with systemd. For members that run right here, use --local."
        )?;
    }
    Ok(())
}

fn describe(call: &Invocation, root: &Path) -> Result<NewCluster, Failure> {
    let arguments = call.string_args();
    if arguments.is_empty() {
        return Err(Failure::arguments(
            "init needs the members, as in: etcdutl init m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3",
        ));
    }
    let ports = Ports {
        client: port(call, &CLIENT_PORT)?,
        peer: port(call, &PEER_PORT)?,
        metrics: port(call, &METRICS_PORT)?,
    };
    let members = arguments.iter().map(|text| Member::parse(text, ports));
    let members: Result<_, _> = members.collect();
    let aliases = call.flags.get(&SAN);
    let aliases: Result<_, _> = aliases.iter().map(|it| Host::parse_pattern(it)).collect();
    // An empty value, as from an unset variable, must not mean a cluster without backups.
    let has_backups = call.flags.is_given(&BACKUP_URL);
    let backups = has_backups.then(|| Backups::parse(&call.flags.get(&BACKUP_URL)));
    Ok(NewCluster {
        members: members.map_err(Failure::arguments)?,
        placement: placement(call, root)?,
        aliases: aliases.map_err(Failure::arguments)?,
        backups: backups.transpose().map_err(Failure::arguments)?,
        validity: validity(call)?,
    })
}

fn port(call: &Invocation, flag: &Flag<u32>) -> Result<u16, Failure> {
    match u16::try_from(call.flags.get(flag)) {
        Ok(port @ 1..) => Ok(port),
        _ => Err(Failure::arguments(format!(
            "--{} must be from 1 to 65535",
            flag.spec().name
        ))),
    }
}

fn placement(call: &Invocation, root: &Path) -> Result<Placement, Failure> {
    let data_dir = PathBuf::from(call.flags.get(&DATA_DIR));
    if !call.flags.get(&LOCAL) {
        return Ok(Placement::Hosts {
            config_dir: call.flags.get(&CONFIG_DIR).into(),
            data_dir,
        });
    }
    if call.flags.is_given(&CONFIG_DIR) {
        return Err(Failure::arguments(
            "--config-dir conflicts with --local, where the members use their folders in --dir",
        ));
    }
    let data_root = if call.flags.is_given(&DATA_DIR) {
        std::path::absolute(data_dir)?
    } else {
        root.join(DATA)
    };
    Ok(Placement::Local { data_root })
}
