//! `etcdctl put`.

use std::io::{self, Read as _};

use api::etcdserverpb::PutRequest;
use cli::{Command, Failure, Flag, Flags};

use crate::{Ctl, online};

const LEASE: Flag<String> = Flag::text(
    "lease",
    "0",
    "ID of the lease to attach to the key, in hexadecimal",
);
const PREV_KV: Flag<bool> = Flag::switch("prev-kv", "print the previous key-value pair");
const IGNORE_VALUE: Flag<bool> = Flag::switch("ignore-value", "keep the key's current value");
const IGNORE_LEASE: Flag<bool> = Flag::switch("ignore-lease", "keep the key's current lease");

pub(super) fn command() -> Command {
    Command::new(
        "put [options] <key> <value> (<value> can also be given from stdin)",
        "Creates a key or replaces its value",
    )
    .long(
        "Creates a key or replaces its value. If no value is given, it is read from standard \
         input, including any trailing newline.\n\nUse '--' before a key or value that begins \
         with '-':\n\n$ etcdctl put -- <key> <value>",
    )
    .flag(&LEASE)
    .flag(&PREV_KV)
    .flag(&IGNORE_VALUE)
    .flag(&IGNORE_LEASE)
    .run(online(put))
}

async fn put(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let request = request(&ctl.call.flags, &ctl.call.args, || {
        let mut value = Vec::new();
        io::stdin().lock().read_to_end(&mut value)?;
        Ok(value)
    })?;
    let client = ctl.client_with_deadline().await?;
    let response = client.put(request).await.map_err(Failure::error)?;
    ctl.print(&response)
}

/// Builds the request from arguments and flags. `read_value` supplies the value if no argument
/// does.
pub(super) fn request(
    flags: &Flags,
    args: &[Vec<u8>],
    read_value: impl FnOnce() -> io::Result<Vec<u8>>,
) -> Result<PutRequest, Failure> {
    const MISSING: &str = "put command needs 1 argument and input from stdin or 2 arguments";
    let key = args.first().ok_or_else(|| Failure::arguments(MISSING))?;
    let ignore_value = flags.get(&IGNORE_VALUE);
    if ignore_value && args.len() > 1 {
        return Err(Failure::arguments(
            "put command needs only 1 argument when 'ignore-value' is set",
        ));
    }
    if args.len() > 2 {
        return Err(Failure::arguments(
            "put command takes a key and one value; quote a value that contains spaces",
        ));
    }
    let value = match args.get(1) {
        Some(value) => value.clone(),
        None if ignore_value => Vec::new(),
        None => {
            let value = read_value().unwrap_or_default();
            if value.is_empty() {
                return Err(Failure::arguments(MISSING));
            }
            value
        }
    };
    let lease = go_compat::parse_int(&flags.get(&LEASE), 16).map_err(|error| {
        Failure::arguments(format!("bad lease ID ({error}), expecting ID in Hex"))
    })?;
    Ok(PutRequest {
        key: key.clone().into(),
        value: value.into(),
        lease,
        prev_kv: flags.get(&PREV_KV),
        ignore_value,
        ignore_lease: flags.get(&IGNORE_LEASE),
    })
}
