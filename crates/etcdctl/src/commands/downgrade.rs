//! `etcdctl downgrade`.

use api::etcdserverpb::DowngradeRequest;
use api::etcdserverpb::downgrade_request::DowngradeAction;
use cli::{Command, Failure};

use crate::print::Downgraded;
use crate::{Ctl, online};

pub(super) fn command() -> Command {
    Command::new(
        "downgrade <TARGET_VERSION>",
        "Moves the cluster to the previous minor version",
    )
    .command(
        Command::new(
            "validate <TARGET_VERSION>",
            "Checks whether the cluster can move to a version, without changing it",
        )
        .run(online(validate)),
    )
    .command(
        Command::new(
            "enable <TARGET_VERSION>",
            "Lowers the cluster version, so that older binaries can replace the members",
        )
        .run(online(enable)),
    )
    .command(Command::new("cancel", "Aborts a downgrade that is in progress").run(online(cancel)))
}

async fn validate(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let version = target(ctl)?;
    send_request(ctl, DowngradeAction::Validate, "validate", version).await
}

async fn enable(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let version = target(ctl)?;
    send_request(ctl, DowngradeAction::Enable, "enable", version).await
}

async fn cancel(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    send_request(ctl, DowngradeAction::Cancel, "cancel", String::new()).await
}

fn target(ctl: &Ctl<'_>) -> Result<String, Failure> {
    let message = match &ctl.call.string_args()[..] {
        [] => "TARGET_VERSION not provided",
        [version] if version.is_empty() => "target version not provided",
        [version] => return Ok(version.clone()),
        _ => "too many arguments",
    };
    Err(Failure::arguments(message))
}

async fn send_request(
    ctl: &mut Ctl<'_>,
    request_action: DowngradeAction,
    action_name: &str,
    version: String,
) -> Result<(), Failure> {
    let client = ctl.client_with_deadline().await?;
    let request = DowngradeRequest {
        action: request_action.into(),
        version,
    };
    let response = &client.downgrade(request).await.map_err(Failure::error)?;
    ctl.print(&Downgraded {
        action: action_name,
        response,
    })
}
