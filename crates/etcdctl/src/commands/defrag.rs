//! `etcdctl defrag`.

use std::io::Write as _;
use std::time::Instant;

use api::etcdserverpb::DefragmentRequest;
use cli::{Command, Failure, exit};
use gotext::GoDuration;

use super::targets::{CLUSTER, client_of, endpoints};
use crate::{Ctl, online};

pub(super) fn command() -> Command {
    Command::new(
        "defrag",
        "Defragments the storage of the etcd members with given endpoints",
    )
    .flag(&CLUSTER)
    .run(online(defrag))
}

/// One member after the other, so that the others can serve.
async fn defrag(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let mut failed = false;
    let all = endpoints(ctl).await?;
    for endpoint in &all {
        let client = client_of(ctl, endpoint, &all).await?;
        let begun = Instant::now();
        let answer = async { client?.defragment(DefragmentRequest {}).await }.await;
        let took = GoDuration(begun.elapsed());
        match answer {
            Ok(_) => {
                ctl.say(format_args!(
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
