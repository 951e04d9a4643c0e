//! `etcdctl auth apply` and `etcdctl auth export`.

use std::ffi::OsStr;
use std::io::Write as _;
use std::os::unix::ffi::OsStrExt as _;

use api::etcdserverpb as pb;
use auth::AuthOp;
use auth_file::{Accounts, AuthFile, Login, ROOT, SEEDING_USER, User};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use cli::{Command, Failure, Flag};
use client::{Client, Config, Error};
use futures_util::future::join_all;

use crate::commands::arguments::exactly;
use crate::{Ctl, connect, online};

const DRY_RUN: Flag<bool> = Flag::switch("dry-run", "print the changes without making them");
const PRUNE: Flag<bool> = Flag::switch(
    "prune",
    "also delete the users and roles that the file does not name",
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
    let client = connect(ctl.config().await?, ctl).await?;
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
    for warning in &file.warnings {
        writeln!(ctl.call.err, "Warning: {warning}")?;
    }
    let mut config = ctl.config().await?;
    let mut client = connect(config.clone(), ctl).await?;
    let mut current = read_accounts(&client).await.map_err(Failure::error)?;
    let is_auth_off = check_logins(&client, &file, &mut current).await?;
    let plan = file.plan(&current).map_err(Failure::error)?.into_iter();
    let (mut changes, skipped): (Vec<_>, Vec<_>) =
        plan.partition(|change| !change.is_pruning || ctl.flag(&PRUNE));
    if is_auth_off {
        let note = "Authentication is not enabled, so logins cannot be checked, and their users are replaced.";
        writeln!(ctl.call.err, "{note}")?;
    } else {
        changes = auth_file::order(changes, &current, &caller(&config).unwrap_or_default());
    }
    let lacks_password = |op: &AuthOp| matches!(op, AuthOp::UserAdd(it) if it.password.is_empty());
    if changes.iter().any(|change| lacks_password(&change.op)) {
        require_no_password_support(&client).await?;
    }
    let count = changes.len();
    let is_dry_run = ctl.flag(&DRY_RUN);
    let mut own_new_password = None;
    for change in changes {
        if !is_dry_run && let Some(password) = own_new_password.take() {
            config.password = password;
            client = connect(config.clone(), ctl).await?;
        }
        if let AuthOp::UserChangePassword(it) = &change.op
            && it.name == config.user
        {
            own_new_password = Some(it.password.clone());
        }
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
async fn connect(mut config: Config, ctl: &Ctl<'_>) -> Result<Client, Failure> {
    config.observer = ctl.symptoms.clone();
    Ok(connect::client(config).await?.with_timeout(ctl.timeout()))
}

async fn read_accounts(client: &Client) -> Result<Accounts, Error> {
    let mut accounts = Accounts::default();
    for name in client.user_list(pb::AuthUserListRequest {}).await?.users {
        let user = client.user_get(pb::AuthUserGetRequest { name: name.clone() });
        let login = Login::Unknown;
        let roles = user.await?.roles.into_iter().collect();
        accounts.users.insert(name, User { login, roles });
    }
    let roles = client.role_list(pb::AuthRoleListRequest {}).await?.roles;
    for name in roles.into_iter().filter(|name| name != ROOT) {
        let role = client.role_get(pb::AuthRoleGetRequest { role: name.clone() });
        accounts.roles.insert(name, role.await?.perm);
    }
    Ok(accounts)
}

/// Tries the login of each existing user for which the file has one. Returns whether that has failed
/// because authentication is off.
async fn check_logins(
    client: &Client,
    file: &AuthFile,
    current: &mut Accounts,
) -> Result<bool, Failure> {
    let mut is_auth_off = false;
    for (name, user) in &mut current.users {
        user.login = match file.accounts.users.get(name).map(|user| &user.login) {
            Some(Login::Password(password)) => try_login(client, name, password).await?,
            Some(Login::NoPassword) => try_login(client, name, "").await?,
            _ => continue,
        };
        is_auth_off |= user.login == Login::Unknown;
    }
    Ok(is_auth_off)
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

/// Returns the user that the cluster sees in this client, if that is known.
fn caller(config: &Config) -> Option<String> {
    if !config.token.is_empty() {
        let claims = BASE64_URL_SAFE_NO_PAD.decode(config.token.split('.').nth(1)?);
        let claims: serde_json::Value = serde_json::from_slice(&claims.ok()?).ok()?;
        claims["username"].as_str().map(str::to_owned)
    } else if config.password.is_empty() {
        tls::common_name(&config.tls.as_ref()?.cert_file).ok()
    } else {
        Some(config.user.clone())
    }
}

/// Fails if an endpoint would ignore `no-password`, and so create a user with an empty password.
async fn require_no_password_support(client: &Client) -> Result<(), Failure> {
    let endpoints = client.endpoints();
    let calls = endpoints
        .iter()
        .map(|endpoint| async move { client.at(endpoint)?.status(pb::StatusRequest {}).await });
    let statuses: Vec<Result<_, Error>> = join_all(calls).await;
    // A member that is down must not block the command.
    if let Some(Err(error)) = statuses.iter().min_by_key(|status| status.is_err()) {
        return Err(Failure::error(format!(
            "failed to check the server version: {error}"
        )));
    }
    for pb::StatusResponse { version, .. } in statuses.iter().flatten() {
        if ["3.0.", "3.1.", "3.2.", "3.3."]
            .iter()
            .any(|old| version.starts_with(old))
        {
            return Err(Failure::error(format!(
                "no-password needs etcd 3.4 or later; version {version:?} would accept an empty password"
            )));
        }
    }
    Ok(())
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
