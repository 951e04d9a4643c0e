//! `etcdctl elect`.

use cli::{Command, Failure, Flag};
use client::{Client, Error, Session};

use super::hold::{close, lost, read_held, while_alive};
use crate::signals::StopSignal;
use crate::{Ctl, SESSION_TTL_SECS, long_running};

const LISTEN: Flag<bool> =
    Flag::switch("listen", "observe the election instead of campaigning").short('l');

pub(super) fn command() -> Command {
    Command::new(
        "elect <election-name> [proposal]",
        "Campaigns in a named election, or follows its leaders with --listen",
    )
    .flag(&LISTEN)
    .run(long_running(elect))
}

async fn elect(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let (name, proposal) = match &ctl.call.args[..] {
        [name] => (name.clone(), None),
        [name, proposal] => (name.clone(), Some(proposal.clone())),
        _ => {
            return Err(Failure::arguments(
                "elect takes one election name argument and an optional proposal argument",
            ));
        }
    };
    let client = ctl.client().await?;
    match (proposal, ctl.flag(&LISTEN)) {
        (None, true) => observe(ctl, &client, &name).await,
        (Some(proposal), false) => campaign(ctl, &client, &name, proposal).await,
        (None, false) => Err(Failure::arguments("no proposal argument but -l not set")),
        (Some(_), true) => Err(Failure::arguments("proposal given but -l is set")),
    }
}

async fn observe(ctl: &mut Ctl<'_>, client: &Client, name: &[u8]) -> Result<(), Failure> {
    let election = client.election(name);
    // Wait for a first response before handling signals, so that an interrupt before any member has
    // responded is not reported as success. The loop below reports errors.
    let _ = election.leader().await;
    let mut stop = StopSignal::new()?;
    let mut elected = election.observe();
    let out = ctl.spool();
    let print = async {
        loop {
            let response = elected.next().await;
            let response = response.map_err(|_| Failure::error("elect: observer lost"))?;
            let text = ctl.style().print(&response)?;
            out.send(text.len(), |out| out.push(text)).await?;
            out.written().await?;
        }
    };
    tokio::select! {
        failed = print => failed,
        _ = stop.received() => Ok(()),
    }
}

async fn campaign(
    ctl: &mut Ctl<'_>,
    client: &Client,
    name: &[u8],
    proposal: Vec<u8>,
) -> Result<(), Failure> {
    let session = Session::new(client, SESSION_TTL_SECS)
        .await
        .map_err(Failure::error)?;
    // Signal handlers are installed only now: until here there is nothing to release.
    let mut stop = StopSignal::new()?;
    let result = lead(ctl, &session, name, proposal, &mut stop).await;
    close(session).await;
    result
}

/// Waits for the election, prints the result and leads until a signal arrives.
async fn lead(
    ctl: &mut Ctl<'_>,
    session: &Session,
    name: &[u8],
    proposal: Vec<u8>,
    stop: &mut StopSignal,
) -> Result<(), Failure> {
    let elected = Box::pin(async {
        let election = session.client().election(name);
        let leadership = election.campaign(session, proposal).await?;
        let held = read_held(session, leadership.key(), leadership.revision()).await?;
        Ok((leadership, held.ok_or(Error::SessionExpired)?))
    });
    let (leadership, held) = tokio::select! {
        elected = elected => elected.map_err(failure)?,
        _ = stop.received() => return Err(failure(Error::Canceled)),
    };
    ctl.print(&held)?;
    let out = ctl.spool();
    tokio::select! {
        // The caller would never learn that it holds the key.
        Err(error) = out.written() => return Err(error.into()),
        _ = stop.received() => {}
        () = lost(session, leadership.deleted()) => return Err(failure(Error::SessionExpired)),
    }
    while_alive(session, leadership.resign())
        .await
        .map_err(failure)
}

fn failure(error: Error) -> Failure {
    match error {
        Error::SessionExpired => Failure::error("elect: session expired"),
        error => Failure::error(error),
    }
}
