//! `etcdctl defrag`.

use std::io::Write as _;
use std::time::Instant;

use api::etcdserverpb::DefragmentRequest;
use cli::{Command, Failure, exit};
use go_compat::GoDuration;

use super::targets::{CLUSTER, client_of, endpoints};
use crate::{Ctl, online};

pub(super) fn command() -> Command {
    Command::new(
        "defrag",
        "Rewrites each endpoint's database to return its free space to the file system",
    )
    .flag(&CLUSTER)
    .run(online(defrag))
}

/// Defragments one member at a time, so that the others keep serving.
async fn defrag(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let mut failed = false;
    let all = endpoints(ctl).await?;
    for endpoint in &all {
        let client = client_of(ctl, endpoint, &all).await?;
        let started = Instant::now();
        let result = async { client?.defragment(DefragmentRequest {}).await }.await;
        let took = GoDuration(started.elapsed());
        match result {
            Ok(_) => {
                ctl.print_line(format_args!(
                    "Finished defragmenting etcd member[{endpoint}]. took {took}"
                ))?;
                ctl.call.out.flush()?;
            }
            Err(error) => {
                failed = true;
                writeln!(
                    ctl.call.err,
                    "Failed to defragment etcd member[{endpoint}]. took {took}. ({error})"
                )?;
            }
        }
    }
    if failed {
        return Err(Failure::silent(exit::ERROR));
    }
    Ok(())
}
