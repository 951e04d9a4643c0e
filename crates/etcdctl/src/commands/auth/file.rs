//! `etcdctl auth apply` and `etcdctl auth export`.

use std::ffi::OsStr;
use std::io::Write as _;
use std::os::unix::ffi::OsStrExt as _;

use api::etcdserverpb as pb;
use auth::AuthOp;
use auth_file::{Accounts, AuthFile, Login, ROOT, SEEDING_USER, User};
use cli::{Command, Failure, Flag};
use client::{Client, Config, Error};

use crate::commands::arguments::exactly;
use crate::{Ctl, connect, online};

const DRY_RUN: Flag<bool> = Flag::switch("dry-run", "print the changes without making them");
const PRUNE: Flag<bool> = Flag::switch(
    "prune",
    "also remove the users, roles and grants that the file does not list",
);

pub(super) fn apply_command() -> Command {
    Command::new(
        "apply [options] <file>",
        "Creates and updates users and roles from a YAML file",
    )
    .flag(&DRY_RUN)
    .flag(&PRUNE)
    .run(online(apply))
}

pub(super) fn export_command() -> Command {
    Command::new("export", "Prints users and roles as YAML, without secrets")
        // `auth e` means `auth enable`.
        .full_name_only()
        .run(online(export))
}

async fn export(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [] = exactly(ctl, "auth export command does not accept any arguments")?;
    let client = connect(ctl).await?;
    let mut accounts = read_accounts(&client).await.map_err(Failure::error)?;
    accounts.users.remove(SEEDING_USER);
    for (name, user) in &mut accounts.users {
        user.login = try_login(&client, name, "").await?;
        // In old releases, users keep a role that was deleted.
        user.roles
            .retain(|role| role == ROOT || accounts.roles.contains_key(role));
    }
    Ok(write!(ctl.call.out, "{accounts}")?)
}

async fn apply(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [_] = exactly(ctl, "auth apply command requires a file as its argument")?;
    let path = OsStr::from_bytes(&ctl.call.args[0]);
    let file = AuthFile::read(path.as_ref()).map_err(Failure::error)?;
    let client = connect(ctl).await?;
    let mut current = read_accounts(&client).await.map_err(Failure::error)?;
    for (name, user) in &mut current.users {
        user.login = match file.accounts.users.get(name).map(|user| &user.login) {
            Some(Login::Password(password)) => try_login(&client, name, password).await?,
            Some(Login::NoPassword) => try_login(&client, name, "").await?,
            _ => continue,
        };
    }
    let plan = file.plan(&current).map_err(Failure::error)?.into_iter();
    let (mut changes, skipped): (Vec<_>, Vec<_>) =
        plan.partition(|change| !change.is_pruning || ctl.flag(&PRUNE));
    let caller = ctl.config().await?.user;
    changes.sort_by_key(|change| locked_out(&change.op).map(|user| user == caller));
    // Releases before 3.5 cannot report the status.
    let status = client.auth_status(pb::AuthStatusRequest {}).await;
    let is_unchecked = |user: &User| user.login == Login::Unknown;
    if status.map_or_else(
        |_| current.users.values().all(is_unchecked),
        |it| !it.enabled,
    ) {
        let warning =
            "Authentication is not enabled, so existing passwords are neither checked nor changed.";
        writeln!(ctl.call.err, "{warning}")?;
    }
    let (count, is_dry_run) = (changes.len(), ctl.flag(&DRY_RUN));
    for change in changes {
        if !is_dry_run && let Err(error) = send(&client, change.op).await {
            let message = format!("failed to {}: {error}", change.description);
            return Err(Failure::error(message));
        }
        ctl.print_line(change.description)?;
        ctl.call.out.flush()?;
    }
    for change in skipped {
        ctl.print_line(format!("skipped without --prune: {}", change.description))?;
    }
    match count {
        0 => ctl.print_line("No changes"),
        _ if is_dry_run => ctl.print_line(format!("Dry run; changes to make: {count}")),
        _ => ctl.print_line(format!("Changes made: {count}")),
    }
}

/// Returns a client with a timeout for each call. It logs nothing, because logins are expected to fail.
async fn connect(ctl: &mut Ctl<'_>) -> Result<Client, Failure> {
    let mut config = ctl.config().await?;
    config.observer = Config::new(&config.endpoints).observer;
    Ok(connect::client(config).await?.with_timeout(ctl.timeout()))
}

async fn read_accounts(client: &Client) -> Result<Accounts, Error> {
    let mut accounts = Accounts::default();
    for name in client.user_list(pb::AuthUserListRequest {}).await?.users {
        let user = client.user_get(pb::AuthUserGetRequest { name: name.clone() });
        let (login, roles) = (Login::Unknown, user.await?.roles.into_iter().collect());
        accounts.users.insert(name, User { login, roles });
    }
    let roles = client.role_list(pb::AuthRoleListRequest {}).await?.roles;
    for name in roles.into_iter().filter(|name| name != ROOT) {
        let role = client.role_get(pb::AuthRoleGetRequest { role: name.clone() });
        accounts.roles.insert(name, role.await?.perm);
    }
    Ok(accounts)
}

/// Tries a password. No other call reveals whether a user has this password, or has one at all.
async fn try_login(client: &Client, name: &str, password: &str) -> Result<Login, Failure> {
    let request = pb::AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    };
    match client.authenticate(request).await {
        Ok(_) => Ok(Login::Password(password.to_owned())),
        Err(error) if error.is(&api::Error::AuthFailed) => Ok(Login::OtherPassword),
        Err(error) if error.is(&api::Error::NoPasswordUser) => Ok(Login::NoPassword),
        Err(error) if error.is(&api::Error::AuthNotEnabled) => Ok(Login::Unknown),
        Err(error) => Err(Failure::error(format!(
            "failed to check user {name:?}: {error}"
        ))),
    }
}

/// Returns the user that could not make further changes after this one.
fn locked_out(op: &AuthOp) -> Option<&str> {
    match op {
        AuthOp::UserChangePassword(request) => Some(&request.name),
        AuthOp::UserDelete(request) => Some(&request.name),
        AuthOp::UserRevokeRole(request) if request.role == ROOT => Some(&request.name),
        _ => None,
    }
}

async fn send(client: &Client, op: AuthOp) -> Result<(), Error> {
    match op {
        AuthOp::UserAdd(it) => client.user_add(it).await.map(drop),
        AuthOp::UserDelete(it) => client.user_delete(it).await.map(drop),
        AuthOp::UserChangePassword(it) => client.user_change_password(it).await.map(drop),
        AuthOp::UserGrantRole(it) => client.user_grant_role(it).await.map(drop),
        AuthOp::UserRevokeRole(it) => client.user_revoke_role(it).await.map(drop),
        AuthOp::RoleAdd(it) => client.role_add(it).await.map(drop),
        AuthOp::RoleDelete(it) => client.role_delete(it).await.map(drop),
        AuthOp::RoleGrantPermission(it) => client.role_grant_permission(it).await.map(drop),
        AuthOp::RoleRevokePermission(it) => client.role_revoke_permission(it).await.map(drop),
        other => unreachable!("no plan contains {}", other.name()),
    }
}
