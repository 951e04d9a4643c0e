//! Endpoint selection and per-endpoint clients, for commands that address members one by one.

use std::time::Duration;

use api::etcdserverpb::MemberListRequest;
use cli::{Failure, Flag};
use client::{Client, Config, Error};

use crate::{Ctl, connect, globals};

pub(super) const CLUSTER: Flag<bool> = Flag::switch(
    "cluster",
    "use all members of the cluster instead of only the given endpoints",
);

/// The given endpoints or, with `--cluster`, the client URLs of all members.
pub(super) async fn endpoints(ctl: &mut Ctl<'_>) -> Result<Vec<String>, Failure> {
    let config = ctl.config().await?;
    if !ctl.flag(&CLUSTER) {
        return Ok(ctl.flag(&globals::ENDPOINTS));
    }
    let client = Client::new(config).await.map_err(Failure::error)?;
    let request = MemberListRequest { linearizable: true };
    let client = client.with_timeout(ctl.timeout());
    let response = client.member_list(request).await.map_err(|error| {
        Failure::error(format!(
            "failed to fetch endpoints from etcd cluster member list: {error}"
        ))
    })?;
    let members = response.members.into_iter();
    Ok(members.flat_map(|member| member.client_urls).collect())
}

/// A client for `endpoint`, which is one of `all`, with `--command-timeout` for each request.
///
/// The inner error concerns only this endpoint: the caller reports it and continues. The outer
/// error, such as a wrong password, would be the same for every endpoint.
pub(super) async fn client_of(
    ctl: &mut Ctl<'_>,
    endpoint: &str,
    all: &[String],
) -> Result<Result<Client, Error>, Failure> {
    let config = ctl.config().await?;
    client_with(config, ctl.timeout(), endpoint, all).await
}

/// Like [`client_of`], with a configuration of its own.
pub(super) async fn client_with(
    config: Config,
    timeout: Duration,
    endpoint: &str,
    all: &[String],
) -> Result<Result<Client, Error>, Failure> {
    logging::check_client_level();
    match log_in(config, endpoint, all).await {
        Ok(client) => Ok(Ok(client.with_timeout(timeout))),
        Err(error) if all.len() == 1 || concerns_every_endpoint(&error) => {
            Err(connect::failure(error))
        }
        Err(error) => Ok(Err(error)),
    }
}

async fn log_in(mut config: Config, endpoint: &str, all: &[String]) -> Result<Client, Error> {
    config.endpoints = vec![endpoint.to_owned()];
    match Client::new(config.clone()).await {
        // A learner rejects logins but accepts a token that a voting member issued.
        Err(error) if error.is(&api::Error::NotSupportedForLearner) && all.len() > 1 => {
            config.endpoints = all.to_vec();
            config.endpoints.retain(|other| other != endpoint);
            if config.endpoints.is_empty() {
                return Err(error);
            }
            Client::new(config).await?.at(endpoint)
        }
        other => other,
    }
}

fn concerns_every_endpoint(error: &Error) -> bool {
    matches!(error, Error::Config(_)) || error.is(&api::Error::AuthFailed)
}

/// Returns whether a member rejected a call because it lacks the method, as etcd does.
pub(super) fn is_unsupported(error: &Error) -> bool {
    error.code() == client::Code::Unimplemented
}
