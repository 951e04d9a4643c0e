//! `etcdctl user`.

use api::authpb::UserAddOptions;
use api::etcdserverpb::{
    AuthRoleGetRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest,
    AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};
use cli::{Command, Failure, Flag};

use super::arguments::{names, proto_string};
use crate::input::Lines;
use crate::print::{Acknowledged, RoleInfo, UserInfo};
use crate::{Ctl, online, prompt};

const INTERACTIVE: Flag<bool> = Flag::boolean(
    "interactive",
    true,
    "prompt twice for the password; if false, read it once from standard input",
);
const NEW_USER_PASSWORD: Flag<String> = Flag::text(
    "new-user-password",
    "",
    "password of the new user; other local users can see it in the process list",
);
const NO_PASSWORD: Flag<bool> = Flag::switch(
    "no-password",
    "create a user without a password, for authentication by certificate common name",
);
const DETAIL: Flag<bool> = Flag::switch("detail", "also show the permissions of each role");

pub(super) fn command() -> Command {
    Command::new(
        "user <subcommand>",
        "Manages users, their passwords and their roles",
    )
    .command(
        Command::new(
            "add <user name or user:password> [options]",
            "Creates a user without roles",
        )
        .flag(&INTERACTIVE)
        .flag(&NEW_USER_PASSWORD)
        .flag(&NO_PASSWORD)
        .run(online(add)),
    )
    .command(Command::new("delete <user name>", "Removes a user account").run(online(delete)))
    .command(
        Command::new(
            "get <user name> [options]",
            "Shows the roles that a user has",
        )
        .flag(&DETAIL)
        .run(online(get)),
    )
    .command(Command::new("list", "Shows the name of every user").run(online(list)))
    .command(
        Command::new(
            "passwd <user name> [options]",
            "Sets a new password for a user",
        )
        .flag(&INTERACTIVE)
        .run(online(passwd)),
    )
    .command(
        Command::new(
            "grant-role <user name> <role name>",
            "Adds a role to a user's roles",
        )
        .run(online(grant_role)),
    )
    .command(
        Command::new(
            "revoke-role <user name> <role name>",
            "Takes a role away from a user",
        )
        .run(online(revoke_role)),
    )
}

async fn add(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [user] = names(ctl, "user add command requires user name as its argument")?;
    let no_password = ctl.flag(&NO_PASSWORD);
    let given = ctl.flag(&NEW_USER_PASSWORD);
    let (name, password) = if no_password {
        (user, String::new())
    } else if !given.is_empty() {
        (user, given)
    } else if let Some((name, password)) = user.split_once(':') {
        if name.is_empty() {
            return Err(Failure::arguments("empty user name is not allowed"));
        }
        (name.to_owned(), password.to_owned())
    } else {
        let password = read_new_password(ctl, &user)?;
        (user, password)
    };
    let client = ctl.client().await?;
    let request = AuthUserAddRequest {
        name: name.clone(),
        password,
        options: Some(UserAddOptions { no_password }),
        ..Default::default()
    };
    let response = client.user_add(request).await.map_err(Failure::error)?;
    ctl.print(&Acknowledged::new(
        format!("User {name} created"),
        response.header,
    ))
}

async fn delete(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [name] = names(
        ctl,
        "user delete command requires user name as its argument",
    )?;
    let client = ctl.client().await?;
    let request = AuthUserDeleteRequest { name: name.clone() };
    let response = client.user_delete(request).await.map_err(Failure::error)?;
    ctl.print(&Acknowledged::new(
        format!("User {name} deleted"),
        response.header,
    ))
}

async fn get(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [name] = names(ctl, "user get command requires user name as its argument")?;
    let client = ctl.client().await?;
    let request = AuthUserGetRequest { name: name.clone() };
    let user = &client.user_get(request).await.map_err(Failure::error)?;
    if !ctl.flag(&DETAIL) {
        return ctl.print(&UserInfo {
            name: &name,
            response: user,
        });
    }
    ctl.print_line(format_args!("User: {name}"))?;
    for role in &user.roles {
        ctl.print_line("")?;
        let request = AuthRoleGetRequest { role: role.clone() };
        let response = &client.role_get(request).await.map_err(Failure::error)?;
        ctl.print(&RoleInfo {
            name: role,
            response,
        })?;
    }
    Ok(())
}

async fn list(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [] = names(ctl, "user list command requires no arguments")?;
    let client = ctl.client().await?;
    let response = client.user_list(AuthUserListRequest {}).await;
    ctl.print(&response.map_err(Failure::error)?)
}

async fn passwd(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [name] = names(
        ctl,
        "user passwd command requires user name as its argument",
    )?;
    let password = read_new_password(ctl, &name)?;
    let client = ctl.client().await?;
    let request = AuthUserChangePasswordRequest {
        name,
        password,
        ..Default::default()
    };
    let response = client.user_change_password(request).await;
    let header = response.map_err(Failure::error)?.header;
    ctl.print(&Acknowledged::new("Password updated", header))
}

async fn grant_role(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let message = "user grant command requires user name and role name as its argument";
    let [user, role] = names(ctl, message)?;
    let client = ctl.client().await?;
    let output_line = format!("Role {role} is granted to user {user}");
    let response = client
        .user_grant_role(AuthUserGrantRoleRequest { user, role })
        .await;
    ctl.print(&Acknowledged::new(
        output_line,
        response.map_err(Failure::error)?.header,
    ))
}

async fn revoke_role(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let message = "user revoke-role requires user name and role name as its argument";
    let [name, role] = names(ctl, message)?;
    let client = ctl.client().await?;
    let output_line = format!("Role {role} is revoked from user {name}");
    let response = client
        .user_revoke_role(AuthUserRevokeRoleRequest { name, role })
        .await;
    ctl.print(&Acknowledged::new(
        output_line,
        response.map_err(Failure::error)?.header,
    ))
}

/// Reads a new password: prompts twice, or takes the whole first line of standard input.
fn read_new_password(ctl: &mut Ctl<'_>, user: &str) -> Result<String, Failure> {
    if !ctl.flag(&INTERACTIVE) {
        let line = proto_string(&Lines::new().next()?)?;
        if line.is_empty() {
            return Err(prompt::no_input());
        }
        return Ok(line.trim_end_matches(['\r', '\n']).to_owned());
    }
    let first =
        prompt::read_secret(ctl.call, &format!("Password of {user}: "))?.unwrap_or_default();
    if first.is_empty() {
        return Err(Failure::arguments("empty password"));
    }
    let confirm_prompt = format!("Type password of {user} again for confirmation: ");
    if prompt::read_secret(ctl.call, &confirm_prompt)?.as_ref() != Some(&first) {
        return Err(Failure::arguments("given passwords are different"));
    }
    Ok(first)
}
