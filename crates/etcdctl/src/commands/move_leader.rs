//! `etcdctl move-leader`.

use std::io::Write as _;

use api::etcdserverpb::{MoveLeaderRequest, StatusRequest};
use cli::{Command, Failure};
use client::{Client, Error};

use super::arguments::exactly;
use super::member_argument::MemberArgument;
use super::targets::client_of;
use crate::print::LeaderMoved;
use crate::{Ctl, online};

pub(super) fn command() -> Command {
    Command::new(
        "move-leader <transferee-member-id>",
        "Makes the given member the leader; the endpoints must include the current leader",
    )
    .long(
        "Makes a member, given by its ID or name, the leader. The endpoints must include the \
         current leader.",
    )
    .run(online(move_leader))
}

/// Finds the leader among the endpoints and sends it the request, which only the leader accepts.
async fn move_leader(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [target] = exactly(ctl, "move-leader command needs 1 argument")?;
    let target = MemberArgument::parse(ctl, target, Failure::arguments).await?;
    let endpoints = ctl.client().await?.endpoints();
    let mut failure = None;
    for endpoint in &endpoints {
        let client = client_of(ctl, endpoint, &endpoints).await?;
        match async { leader(client?).await }.await {
            Ok(Some((client, from))) => {
                let to = target.id(ctl, &client).await?;
                let request = MoveLeaderRequest { target_id: to };
                let response = client.move_leader(request).await.map_err(Failure::error)?;
                return ctl.print(&LeaderMoved { from, to, response });
            }
            Ok(None) => {}
            Err(error) => {
                if endpoints.len() > 1 {
                    writeln!(
                        ctl.call.err,
                        "Failed to get the status of endpoint {endpoint} ({error})"
                    )?;
                }
                failure = Some(Failure::error(error));
            }
        }
    }
    // An endpoint that did not respond may be the leader.
    Err(failure.unwrap_or_else(|| {
        let endpoints = endpoints.join(" ");
        Failure::arguments(format!("no leader endpoint given at [{endpoints}]"))
    }))
}

/// Returns the client and its member's ID if that member is the leader.
async fn leader(client: Client) -> Result<Option<(Client, u64)>, Error> {
    let status = client.status(StatusRequest {}).await?;
    let id = status.header.map(|header| header.member_id);
    Ok((id == Some(status.leader)).then_some((client, status.leader)))
}
