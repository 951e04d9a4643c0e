//! `etcdctl compaction`.

use api::etcdserverpb::CompactionRequest;
use cli::{Command, Failure, Flag};

use crate::{Ctl, online};

const PHYSICAL: Flag<bool> = Flag::switch(
    "physical",
    "wait until the compacted revisions are removed from the database",
);

pub(super) fn command() -> Command {
    Command::new(
        "compaction [options] <revision>",
        "Discards the key versions that were superseded up to a revision",
    )
    .flag(&PHYSICAL)
    .run(online(compact))
}

async fn compact(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [revision] = <[String; 1]>::try_from(ctl.call.string_args())
        .map_err(|_| Failure::arguments("compaction command needs 1 argument"))?;
    let revision = go_compat::parse_int(&revision, 10).map_err(Failure::error)?;
    let client = ctl.client().await?.with_timeout(ctl.timeout());
    let request = CompactionRequest {
        revision,
        physical: ctl.flag(&PHYSICAL),
    };
    client.compact(request).await.map_err(Failure::error)?;
    ctl.print_line(format_args!("compacted revision {revision}"))
}
