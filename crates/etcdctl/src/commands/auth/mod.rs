//! `etcdctl auth`.

mod file;

use api::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest,
    AuthUserGrantRoleRequest,
};
use auth_file::ROOT;
use cli::{Command, Failure};
use client::{Client, Error};

use super::arguments::exactly;
use crate::{Ctl, online};

pub(super) fn command() -> Command {
    Command::new(
        "auth <enable or disable>",
        "Turns authentication on or off, and shows its state",
    )
    .command(
        Command::new(
            "enable",
            "Turns authentication on; the user root must exist",
        )
        .run(online(enable)),
    )
    .command(
        Command::new(
            "disable",
            "Turns authentication off; users and roles are kept",
        )
        .run(online(disable)),
    )
    .command(
        Command::new(
            "status",
            "Shows whether authentication is on, and the auth revision",
        )
        .run(online(status)),
    )
    .command(file::apply_command())
    .command(file::export_command())
}

async fn enable(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [] = exactly(ctl, "auth enable command does not accept any arguments")?;
    let client = ctl.client_with_deadline().await?;
    let enabled = match client.auth_enable(AuthEnableRequest {}).await {
        Err(error) if error.is(&api::Error::RootRoleNotExist) => {
            enable_with_root_role(&client).await
        }
        enabled => enabled.map(drop),
    };
    enabled.map_err(Failure::error)?;
    ctl.print_line("Authentication Enabled")
}

/// Creates the `root` role, grants it to the `root` user, and then enables authentication.
async fn enable_with_root_role(client: &Client) -> Result<(), Error> {
    client
        .role_add(AuthRoleAddRequest {
            name: ROOT.to_owned(),
        })
        .await?;
    let grant = AuthUserGrantRoleRequest {
        user: ROOT.to_owned(),
        role: ROOT.to_owned(),
    };
    client.user_grant_role(grant).await?;
    client.auth_enable(AuthEnableRequest {}).await?;
    Ok(())
}

async fn disable(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [] = exactly(ctl, "auth disable command does not accept any arguments")?;
    let client = ctl.client_with_deadline().await?;
    client
        .auth_disable(AuthDisableRequest {})
        .await
        .map_err(Failure::error)?;
    ctl.print_line("Authentication Disabled")
}

async fn status(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [] = exactly(ctl, "auth status command does not accept any arguments")?;
    let client = ctl.client_with_deadline().await?;
    let response = client.auth_status(AuthStatusRequest {}).await;
    ctl.print(&response.map_err(Failure::error)?)
}
