//! `etcdctl put`.

use std::io::{self, Read as _};

use api::etcdserverpb::PutRequest;
use cli::{Command, Failure, Flag, Flags};

use crate::{Ctl, online};

const LEASE: Flag<String> = Flag::text(
    "lease",
    "0",
    "ID (in hexadecimal) of the lease that the key goes with",
);
const PREV_KV: Flag<bool> = Flag::switch("prev-kv", "show key and value as they were");
const IGNORE_VALUE: Flag<bool> = Flag::switch("ignore-value", "leave the value as it is");
const IGNORE_LEASE: Flag<bool> = Flag::switch("ignore-lease", "leave the lease as it is");

pub(super) fn command() -> Command {
    Command::new(
        "put [options] <key> <value> (<value> can also be given from stdin)",
        "Puts the given key into the store",
    )
    .long(
        "Puts the given key into the store. Without a value on the command line, standard input is the value, to the last \
         byte.\n\nA key or value that begins with '-' has to stand behind '--':\n\n$ etcdctl put -- <key> <value>",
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
    let client = ctl.quick_client().await?;
    let answer = client.put(request).await.map_err(Failure::error)?;
    ctl.print(&answer)
}

/// The request that arguments and flags mean. `rest` has the value when no argument is one.
pub(super) fn request(
    flags: &Flags,
    args: &[Vec<u8>],
    rest: impl FnOnce() -> io::Result<Vec<u8>>,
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
            let value = rest().unwrap_or_default();
            if value.is_empty() {
                return Err(Failure::arguments(MISSING));
            }
            value
        }
    };
    let lease = gotext::parse_int(&flags.get(&LEASE), 16).map_err(|error| {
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
