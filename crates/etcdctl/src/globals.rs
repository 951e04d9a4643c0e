//! Global flags, accepted by every command.

use std::time::Duration;

use cli::{Command, Flag};

pub const ENDPOINTS: Flag<Vec<String>> = Flag::list(
    "endpoints",
    &["127.0.0.1:2379"],
    "comma-separated client URLs or host:port addresses of the members",
);
pub const DEBUG: Flag<bool> = Flag::switch("debug", "log client activity to standard error");
pub const WRITE_OUT: Flag<String> = Flag::text(
    "write-out",
    "simple",
    "output format: fields, json, protobuf, simple or table",
)
.short('w')
.values(&["fields", "json", "protobuf", "simple", "table"]);
pub const HEX: Flag<bool> = Flag::switch("hex", "print keys and values as hexadecimal escapes");
pub const DIAL_TIMEOUT: Flag<Duration> = Flag::duration(
    "dial-timeout",
    Duration::from_secs(2),
    "timeout for logging in, and for how long snapshot save waits for its member (1m unless given); 0 disables it",
);
pub const COMMAND_TIMEOUT: Flag<Duration> = Flag::duration(
    "command-timeout",
    Duration::from_secs(5),
    "timeout for short-running commands",
);
pub const KEEPALIVE_TIME: Flag<Duration> = Flag::duration(
    "keepalive-time",
    Duration::from_secs(2),
    "interval between keepalive pings, raised to at least 10s; 0 disables them",
);
pub const KEEPALIVE_TIMEOUT: Flag<Duration> = Flag::duration(
    "keepalive-timeout",
    Duration::from_secs(6),
    "timeout for the response to a keepalive ping",
);
pub const MAX_REQUEST_BYTES: Flag<i64> = Flag::int(
    "max-request-bytes",
    0,
    "maximum request size in bytes; 0 means 2 MiB",
);
pub const MAX_RECV_BYTES: Flag<i64> = Flag::int(
    "max-recv-bytes",
    0,
    "maximum response size in bytes; 0 means 2 GiB",
);
pub const INSECURE_TRANSPORT: Flag<bool> = Flag::boolean(
    "insecure-transport",
    true,
    "connect without TLS unless an endpoint URL or a TLS flag requires it",
);
pub const INSECURE_DISCOVERY: Flag<bool> = Flag::boolean(
    "insecure-discovery",
    true,
    "accept non-TLS endpoints from SRV records",
);
pub const INSECURE_SKIP_TLS_VERIFY: Flag<bool> = Flag::switch(
    "insecure-skip-tls-verify",
    "skip verification of server certificates (insecure; for testing only)",
);
pub const CERT: Flag<String> = Flag::text("cert", "", "TLS client certificate file");
pub const KEY: Flag<String> = Flag::text("key", "", "TLS private key file for --cert");
pub const CACERT: Flag<String> = Flag::text(
    "cacert",
    "",
    "CA bundle file for verifying server certificates",
);
pub const AUTH_JWT_TOKEN: Flag<String> = Flag::text(
    "auth-jwt-token",
    "",
    "JWT to authenticate with, instead of logging in with --user",
);
pub const USER: Flag<String> = Flag::text(
    "user",
    "",
    "username[:password] for authentication; prompts if no password is given",
);
pub const PASSWORD: Flag<String> = Flag::text(
    "password",
    "",
    "password for authentication; --user must then be the username only",
);
pub const DISCOVERY_SRV: Flag<String> = Flag::text(
    "discovery-srv",
    "",
    "domain to query for SRV records that list the endpoints",
)
.short('d');
pub const DISCOVERY_SRV_NAME: Flag<String> = Flag::text(
    "discovery-srv-name",
    "",
    "suffix of the SRV service name queried with --discovery-srv",
);

/// Adds the global flags to the root command.
pub fn add_to(root: Command) -> Command {
    root.shared_flag(&ENDPOINTS)
        .shared_flag(&DEBUG)
        .shared_flag(&WRITE_OUT)
        .shared_flag(&HEX)
        .shared_flag(&DIAL_TIMEOUT)
        .shared_flag(&COMMAND_TIMEOUT)
        .shared_flag(&KEEPALIVE_TIME)
        .shared_flag(&KEEPALIVE_TIMEOUT)
        .shared_flag(&MAX_REQUEST_BYTES)
        .shared_flag(&MAX_RECV_BYTES)
        .shared_flag(&INSECURE_TRANSPORT)
        .shared_flag(&INSECURE_DISCOVERY)
        .shared_flag(&INSECURE_SKIP_TLS_VERIFY)
        .shared_flag(&CERT)
        .shared_flag(&KEY)
        .shared_flag(&CACERT)
        .shared_flag(&AUTH_JWT_TOKEN)
        .shared_flag(&USER)
        .shared_flag(&PASSWORD)
        .shared_flag(&DISCOVERY_SRV)
        .shared_flag(&DISCOVERY_SRV_NAME)
}
