//! `etcdctl user`.

use api::authpb::UserAddOptions;
use api::etcdserverpb::{
    AuthRoleGetRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest,
    AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};
use cli::{Command, Failure, Flag};

use super::arguments::{names, sendable};
use crate::input::Lines;
use crate::print::{Done, RoleAnswer, UserAnswer};
use crate::{Ctl, online, prompt};

const INTERACTIVE: Flag<bool> = Flag::boolean(
    "interactive",
    true,
    "ask for the password twice; if false, read it once from standard input",
);
const NEW_USER_PASSWORD: Flag<String> = Flag::text(
    "new-user-password",
    "",
    "the password: others on this machine can see it",
);
const NO_PASSWORD: Flag<bool> = Flag::switch(
    "no-password",
    "create a user who is known by the common name of a certificate alone",
);
const DETAIL: Flag<bool> = Flag::switch("detail", "show what each role may do");

pub(super) fn command() -> Command {
    Command::new(
        "user <subcommand>",
        "User related commands. Use `etcdctl user --help` to see subcommands",
    )
    .long("User related commands")
    .command(
        Command::new(
            "add <user name or user:password> [options]",
            "Adds a new user",
        )
        .flag(&INTERACTIVE)
        .flag(&NEW_USER_PASSWORD)
        .flag(&NO_PASSWORD)
        .run(online(add)),
    )
    .command(Command::new("delete <user name>", "Deletes a user").run(online(delete)))
    .command(
        Command::new(
            "get <user name> [options]",
            "Gets detailed information of a user",
        )
        .flag(&DETAIL)
        .run(online(get)),
    )
    .command(Command::new("list", "Lists all users").run(online(list)))
    .command(
        Command::new("passwd <user name> [options]", "Changes password of user")
            .flag(&INTERACTIVE)
            .run(online(passwd)),
    )
    .command(
        Command::new(
            "grant-role <user name> <role name>",
            "Grants a role to a user",
        )
        .run(online(grant_role)),
    )
    .command(
        Command::new(
            "revoke-role <user name> <role name>",
            "Revokes a role from a user",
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
        let password = ask_password(ctl, &user)?;
        (user, password)
    };
    let client = ctl.client().await?;
    let request = AuthUserAddRequest {
        name: name.clone(),
        password,
        options: Some(UserAddOptions { no_password }),
        ..Default::default()
    };
    let answer = client.user_add(request).await.map_err(Failure::error)?;
    ctl.print(&Done::new(format!("User {name} created"), answer.header))
}

async fn delete(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [name] = names(
        ctl,
        "user delete command requires user name as its argument",
    )?;
    let client = ctl.client().await?;
    let request = AuthUserDeleteRequest { name: name.clone() };
    let answer = client.user_delete(request).await.map_err(Failure::error)?;
    ctl.print(&Done::new(format!("User {name} deleted"), answer.header))
}

async fn get(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [name] = names(ctl, "user get command requires user name as its argument")?;
    let client = ctl.client().await?;
    let request = AuthUserGetRequest { name: name.clone() };
    let user = &client.user_get(request).await.map_err(Failure::error)?;
    if !ctl.flag(&DETAIL) {
        return ctl.print(&UserAnswer {
            name: &name,
            response: user,
        });
    }
    ctl.say(format_args!("User: {name}"))?;
    for role in &user.roles {
        ctl.say("")?;
        let request = AuthRoleGetRequest { role: role.clone() };
        let response = &client.role_get(request).await.map_err(Failure::error)?;
        ctl.print(&RoleAnswer {
            name: role,
            response,
        })?;
    }
    Ok(())
}

async fn list(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [] = names(ctl, "user list command requires no arguments")?;
    let client = ctl.client().await?;
    let answer = client.user_list(AuthUserListRequest {}).await;
    ctl.print(&answer.map_err(Failure::error)?)
}

async fn passwd(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [name] = names(
        ctl,
        "user passwd command requires user name as its argument",
    )?;
    let password = ask_password(ctl, &name)?;
    let client = ctl.client().await?;
    let request = AuthUserChangePasswordRequest {
        name,
        password,
        ..Default::default()
    };
    let answer = client.user_change_password(request).await;
    let header = answer.map_err(Failure::error)?.header;
    ctl.print(&Done::new("Password updated", header))
}

async fn grant_role(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let message = "user grant command requires user name and role name as its argument";
    let [user, role] = names(ctl, message)?;
    let client = ctl.client().await?;
    let text = format!("Role {role} is granted to user {user}");
    let answer = client
        .user_grant_role(AuthUserGrantRoleRequest { user, role })
        .await;
    ctl.print(&Done::new(text, answer.map_err(Failure::error)?.header))
}

async fn revoke_role(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let message = "user revoke-role requires user name and role name as its argument";
    let [name, role] = names(ctl, message)?;
    let client = ctl.client().await?;
    let text = format!("Role {role} is revoked from user {name}");
    let answer = client
        .user_revoke_role(AuthUserRevokeRoleRequest { name, role })
        .await;
    ctl.print(&Done::new(text, answer.map_err(Failure::error)?.header))
}

/// A new password: prompted for twice, or the whole first line of standard input.
fn ask_password(ctl: &mut Ctl<'_>, user: &str) -> Result<String, Failure> {
    if !ctl.flag(&INTERACTIVE) {
        let line = sendable(&Lines::new().next()?)?;
        if line.is_empty() {
            return Err(prompt::no_input());
        }
        return Ok(line.trim_end_matches(['\r', '\n']).to_owned());
    }
    let first = prompt::ask(ctl.call, &format!("Password of {user}: "))?.unwrap_or_default();
    if first.is_empty() {
        return Err(Failure::arguments("empty password"));
    }
    let again = format!("Type password of {user} again for confirmation: ");
    if prompt::ask(ctl.call, &again)?.as_ref() != Some(&first) {
        return Err(Failure::arguments("given passwords are different"));
    }
    Ok(first)
}
