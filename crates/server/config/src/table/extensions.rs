//! Stele's extensions: options that etcd does not have.

use crate::{Flag, Kind, Section};

flags![
    ACT_AS_RELEASE = extension(
        "act-as-release",
        Kind::Text,
        "",
        "Minor release to act as, from '3.2' to '3.7', or 'auto' for the cluster's. The cluster version stays there, so members can return to that release.\n\
         The default is the content of /etc/stele-migration/act-as-release, or else the newest.",
    ),
    AUDIT_LOG = extension(
        "audit-log",
        Kind::Text,
        "",
        "File that gets a JSON line for each change, login, denial and administrative call; or 'stdout' or 'stderr'. Empty disables the audit log.",
    ),
    AUDIT_LOG_EXCLUDE_USERS = extension(
        "audit-log-exclude-users",
        Kind::TextList,
        "",
        "Comma-separated users or certificate names whose reads and writes the audit log omits. Their logins, denials and administration are still recorded.",
    ),
    AUDIT_LOG_MAXBACKUP = extension(
        "audit-log-maxbackup",
        Kind::Unsigned,
        "10",
        "Number of rotated audit log files to keep. 0 keeps all.",
    ),
    AUDIT_LOG_MAXSIZE = extension(
        "audit-log-maxsize",
        Kind::Unsigned,
        "100",
        "Size at which the audit log file is rotated: a number of MiB, or a size such as 1GiB.",
    ),
    AUDIT_LOG_READS = extension(
        "audit-log-reads",
        Kind::Bool,
        "false",
        "Also record reads and new watchers. Has no effect without --audit-log.",
    ),
    AUTO_COMPACT_ON_NOSPACE = extension(
        "auto-compact-on-nospace",
        Kind::Duration,
        "0s",
        "During a NOSPACE alarm, discard the history that is older than this, if that can free enough space. 0 disables it.\n\
         The leader's setting applies. Use it with --auto-defrag, which then disarms the alarm.",
    ),
    AUTO_DEFRAG = extension(
        "auto-defrag",
        Kind::Bool,
        "false",
        "Defragment this member when its database is much larger than its recent peak use, one member at a time and the leader last.\n\
         Also disarm NOSPACE once every member is below 90% of its quota.",
    ),
    AUTO_DEFRAG_INTERVAL = extension(
        "auto-defrag-interval",
        Kind::Duration,
        "1m0s",
        "Interval between the checks of --auto-defrag, and between the checks of the database's growth.",
    ),
    AUTO_JOIN = extension(
        "auto-join",
        Kind::Bool,
        "false",
        "With an empty data directory, join the cluster of the members in --initial-cluster, or form one if all of them are empty.",
    ),
    AUTO_PROMOTE_LEARNERS = extension(
        "auto-promote-learners",
        Kind::Bool,
        "false",
        "Promote learners automatically once they have caught up. The leader's setting applies.",
    ),
    BACKUP_ENCRYPTION_RECIPIENT = extension(
        "backup-encryption-recipient",
        Kind::TextList,
        "",
        "Comma-separated age public keys, or files that list them, to which backups are encrypted, or 'none' for plaintext. --backup-url needs one of these.",
    ),
    BACKUP_FULL_INTERVAL = extension(
        "backup-full-interval",
        Kind::Duration,
        "24h",
        "Maximum time between two full copies. One is made earlier when the increments outgrow the last.",
    ),
    BACKUP_INTERVAL = extension(
        "backup-interval",
        Kind::Duration,
        "10s",
        "Time between two incremental backups, and so how much may be lost.",
    ),
    BACKUP_RETENTION = extension(
        "backup-retention",
        Kind::Duration,
        "168h",
        "How far back every moment stays restorable, such as 36h or 7d. 0, or less than the interval, keeps all backups.",
    ),
    BACKUP_URL = extension(
        "backup-url",
        Kind::Text,
        "",
        "Where to write continuous backups: /path, file:///path or s3://bucket/prefix. The directory or bucket must exist. Empty disables them.",
    ),
    ENABLE_CONSOLE = extension(
        "enable-console",
        Kind::Bool,
        "false",
        "Serve the web console at /console/ on the client URLs.",
    ),
    ENABLE_CONSOLE_EDIT = extension(
        "enable-console-edit",
        Kind::Bool,
        "false",
        "Let users of the web console change the keys that their roles may write. Has no effect without --enable-console.",
    ),
    FAST_FAILOVER = extension(
        "fast-failover",
        Kind::Bool,
        "true",
        "Elect a new leader as soon as the old one refuses connections, and turn away clients that retry on other members while this one cannot serve. Turning this off gives etcd's timeouts.",
    ),
    INITIAL_AUTH_FILE = extension(
        "initial-auth-file",
        Kind::Text,
        "",
        "YAML file with users and roles. If the cluster has none yet, the member creates them and enables authentication before it serves clients.",
    ),
    INTEGRITY_REPORT_ONLY = extension(
        "integrity-report-only",
        Kind::Bool,
        "false",
        "Only report corruption, divergence and an incomplete log: serve the stored data, as etcd does, and never repair, withdraw, quarantine or stop this member.",
    ),
    LEGACY_GATEWAY_PREFIXES = extension(
        "legacy-gateway-prefixes",
        Kind::Bool,
        "false",
        "Also serve the JSON API under /v3alpha and /v3beta, as etcd 3.3 and 3.4 did.",
    ),
    MAINTENANCE_MODE = extension(
        "maintenance-mode",
        Kind::Bool,
        "false",
        "Run no member and only respond to health checks, as alive but unready, so that etcdutl can work on the data directory in this container.",
    ),
    MAX_CORES = extension(
        "max-cores",
        Kind::Unsigned,
        "6",
        "Size the thread pools for clients, peers and passwords for at most this many cores; 0 means all. Each core takes about 5 MiB and four file descriptors.",
    ),
    MEMORY_BUDGET_BYTES = extension(
        "memory-budget-bytes",
        Kind::Unsigned,
        "0",
        "Memory for the value cache, the in-memory Raft log and other buffers: bytes, or a size such as 1GiB; at least 64 MiB. The key index comes on top.\n\
         0 means a quarter of the cgroup's limit or of the machine's memory, up to 1 GiB.",
    ),
    PREFIX_LIMITS_FILE = extension(
        "prefix-limits-file",
        Kind::Text,
        "",
        "YAML file that limits the keys and live bytes under prefixes. It is reloaded when it changes.",
    ),
    SERVE_WITHOUT_LEADER = extension(
        "serve-without-leader",
        Kind::Bool,
        "false",
        "Has no effect, and must be false. As in etcd, a member serves clients only once it has joined its cluster.",
    ),
    READY_FILE = extension(
        "ready-file",
        Kind::Text,
        "",
        "File to write the bound URLs to, as JSON, once the member is ready; '-' means standard output.\n\
         Useful with port 0 in the listen URLs.",
    ),
    THREAD_SHORTCUTS = extension(
        "thread-shortcuts",
        Kind::Bool,
        "true",
        "Let a thread do a small amount of an idle thread's work instead of waking it. Turning this off costs CPU time, and helps to narrow down a fault.",
    ),
];

const fn extension(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    help: &'static str,
) -> Flag {
    Flag::new(Section::Own, name, kind, default, help)
}
