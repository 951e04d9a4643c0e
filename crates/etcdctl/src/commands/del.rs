//! `etcdctl del`.

use std::time::Duration;

use api::etcdserverpb::DeleteRangeRequest;
use cli::{Command, Failure, Flag, Flags, Invocation};
use std::io::Write as _;

use super::get::{FROM_KEY_AND_PREFIX, ONE_KEY_ONLY};
use crate::range::open_range;
use crate::{Ctl, online};

const PREFIX: Flag<bool> = Flag::switch("prefix", "delete all keys with the given prefix");
const PREV_KV: Flag<bool> = Flag::switch("prev-kv", "print the deleted key-value pairs");
const FROM_KEY: Flag<bool> =
    Flag::switch("from-key", "delete from <key> to the end of the key space");
const RANGE: Flag<bool> = Flag::switch(
    "range",
    "delete a key range without the 2-second safety delay",
);

/// Time that the user gets to cancel a range delete without `--range`.
const RANGE_DELETE_DELAY: Duration = Duration::from_secs(2);

pub(super) fn command() -> Command {
    Command::new(
        "del [options] <key> [range_end]",
        "Deletes one key, or all keys from <key> up to but excluding range_end",
    )
    .flag(&PREFIX)
    .flag(&PREV_KV)
    .flag(&FROM_KEY)
    .flag(&RANGE)
    .run(online(del))
}

async fn del(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let Invocation {
        flags, args, err, ..
    } = ctl.call;
    let request = request(flags, args, err)?;
    let client = ctl.client_with_deadline().await?;
    let response = client.delete_range(request).await.map_err(Failure::error)?;
    ctl.print(&response)
}

/// Builds the request from arguments and flags. For a range without `--range`, it first warns and
/// sleeps for [`RANGE_DELETE_DELAY`].
pub(super) fn request(
    flags: &Flags,
    args: &[Vec<u8>],
    err: &mut cli::Output,
) -> Result<DeleteRangeRequest, Failure> {
    let (key, end) = match args {
        [key] => (key, None),
        [key, end] => (key, Some(end)),
        _ => {
            return Err(Failure::arguments(
                "del command needs one argument as key and an optional argument as range_end",
            ));
        }
    };
    let prefix = flags.get(&PREFIX);
    let from_key = flags.get(&FROM_KEY);
    if prefix && from_key {
        return Err(Failure::arguments(FROM_KEY_AND_PREFIX));
    }
    let (key, range_end) = match end {
        Some(_) if prefix || from_key => return Err(Failure::arguments(ONE_KEY_ONLY)),
        Some(end) => {
            if !flags.get(&RANGE) {
                warn(key, end, err)?;
            }
            (key.clone(), end.clone())
        }
        None if prefix || from_key => open_range(key.clone(), prefix),
        None => (key.clone(), Vec::new()),
    };
    Ok(DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        prev_kv: flags.get(&PREV_KV),
    })
}

fn warn(key: &[u8], end: &[u8], err: &mut cli::Output) -> Result<(), Failure> {
    let key = go_compat::quote_bytes(key);
    let end = go_compat::quote_bytes(end);
    writeln!(
        err,
        "Warning: Keys between {key} and {end} will be deleted. Please interrupt the command within next 2 seconds to \
         cancel. You can provide `--range` flag to avoid the delay."
    )?;
    std::thread::sleep(RANGE_DELETE_DELAY);
    Ok(())
}
