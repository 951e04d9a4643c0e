//! `etcdctl role`.

use api::authpb::Permission;
use api::authpb::permission::Type;
use api::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest,
    AuthRoleListRequest, AuthRoleRevokePermissionRequest,
};
use cli::{Command, Failure, Flag};

use super::arguments::{names, proto_string};
use crate::print::{Acknowledged, RoleInfo, permission_revoked};
use crate::{Ctl, online};

const PREFIX: Flag<bool> = Flag::switch("prefix", "apply to all keys with the given prefix");
const FROM_KEY: Flag<bool> =
    Flag::switch("from-key", "apply from <key> to the end of the key space");

pub(super) fn command() -> Command {
    Command::new(
        "role <subcommand>",
        "Manages roles and their permissions on keys",
    )
    .command(Command::new("add <role name>", "Creates a role without permissions").run(online(add)))
    .command(
        Command::new(
            "delete <role name>",
            "Removes a role, also from the users that have it",
        )
        .run(online(delete)),
    )
    .command(
        Command::new(
            "get <role name>",
            "Shows the key ranges that a role may read and write",
        )
        .run(online(get)),
    )
    .command(Command::new("list", "Shows the name of every role").run(online(list)))
    .command(
        Command::new(
            "grant-permission [options] <role name> <permission type> <key> [endkey]",
            "Gives a role read, write or readwrite access to a key or range",
        )
        .flag(&PREFIX)
        .flag(&FROM_KEY)
        .run(online(grant_permission)),
    )
    .command(
        Command::new(
            "revoke-permission <role name> <key> [endkey]",
            "Removes a role's permission for a key or range",
        )
        .flag(&PREFIX)
        .flag(&FROM_KEY)
        .run(online(revoke_permission)),
    )
}

async fn add(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [name] = names(ctl, "role add command requires role name as its argument")?;
    let client = ctl.client().await?;
    let message = format!("Role {name} created");
    let response = client.role_add(AuthRoleAddRequest { name }).await;
    ctl.print(&Acknowledged::new(
        message,
        response.map_err(Failure::error)?.header,
    ))
}

async fn delete(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [role] = names(
        ctl,
        "role delete command requires role name as its argument",
    )?;
    let client = ctl.client().await?;
    let message = format!("Role {role} deleted");
    let response = client.role_delete(AuthRoleDeleteRequest { role }).await;
    ctl.print(&Acknowledged::new(
        message,
        response.map_err(Failure::error)?.header,
    ))
}

async fn get(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [name] = names(ctl, "role get command requires role name as its argument")?;
    let client = ctl.client().await?;
    let request = AuthRoleGetRequest { role: name.clone() };
    let response = &client.role_get(request).await.map_err(Failure::error)?;
    ctl.print(&RoleInfo {
        name: &name,
        response,
    })
}

async fn list(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [] = names(ctl, "role list command requires no arguments")?;
    let client = ctl.client().await?;
    let response = client.role_list(AuthRoleListRequest {}).await;
    ctl.print(&response.map_err(Failure::error)?)
}

async fn grant_permission(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [role, kind, keys @ ..] = &ctl.call.args[..] else {
        return Err(missing(
            "role grant command requires role name, permission type, and key",
        ));
    };
    if keys.is_empty() {
        return Err(missing(
            "role grant command requires role name, permission type, and key",
        ));
    }
    let name = proto_string(role)?;
    let kind = cli::text(kind);
    let kind = Type::from_str_name(&kind.to_uppercase())
        .ok_or_else(|| Failure::arguments(format!("invalid permission type: {kind}")))?;
    let (key, range_end) = permission_range(ctl, keys)?;
    let permission = Permission {
        perm_type: kind.into(),
        key: key.into(),
        range_end: range_end.into(),
    };
    let client = ctl.client().await?;
    let message = format!("Role {name} updated");
    let perm = Some(permission);
    let response = client
        .role_grant_permission(AuthRoleGrantPermissionRequest { name, perm })
        .await;
    ctl.print(&Acknowledged::new(
        message,
        response.map_err(Failure::error)?.header,
    ))
}

async fn revoke_permission(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [role, keys @ ..] = &ctl.call.args[..] else {
        return Err(missing(
            "role revoke-permission command requires role name and key",
        ));
    };
    let Some(given_key) = keys.first().cloned() else {
        return Err(missing(
            "role revoke-permission command requires role name and key",
        ));
    };
    let role = proto_string(role)?;
    let (key, range_end) = permission_range(ctl, keys)?;
    let client = ctl.client().await?;
    let message = permission_revoked(&role, &given_key, &range_end);
    let request = AuthRoleRevokePermissionRequest {
        role,
        key: key.into(),
        range_end: range_end.into(),
    };
    let response = client.role_revoke_permission(request).await;
    ctl.print(&Acknowledged::new(
        message,
        response.map_err(Failure::error)?.header,
    ))
}

fn missing(what: &str) -> Failure {
    Failure::arguments(format!("{what} [endkey] as its argument"))
}

/// Returns the key and range end selected by arguments and flags. An empty key means the start of
/// the keyspace.
fn permission_range(ctl: &Ctl<'_>, keys: &[Vec<u8>]) -> Result<(Vec<u8>, Vec<u8>), Failure> {
    const OPEN_RANGE_END: &[u8] = b"\0";
    let prefix = ctl.flag(&PREFIX);
    let from_key = ctl.flag(&FROM_KEY);
    let conflict = "--from-key and --prefix flags are mutually exclusive";
    let range_end = match keys {
        [] => return Err(missing("the command requires a key")),
        [key, ..] if key.is_empty() && prefix && from_key => {
            return Err(Failure::arguments(conflict));
        }
        [key, ..] if key.is_empty() => {
            let range_end = if prefix || from_key {
                OPEN_RANGE_END
            } else {
                b""
            };
            return Ok((OPEN_RANGE_END.to_vec(), range_end.to_vec()));
        }
        [_] if prefix && from_key => return Err(Failure::arguments(conflict)),
        [key] if prefix => client::prefix_end(key).into(),
        [_] if from_key => OPEN_RANGE_END.to_vec(),
        [_] => Vec::new(),
        _ if prefix => {
            return Err(Failure::arguments(
                "unexpected endkey argument with --prefix flag",
            ));
        }
        _ if from_key => {
            return Err(Failure::arguments(
                "unexpected endkey argument with --from-key flag",
            ));
        }
        [_, end, ..] => end.clone(),
    };
    Ok((keys[0].clone(), range_end))
}
