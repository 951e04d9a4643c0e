//! Arguments that select a member by its ID or by its name.
//!
//! An argument is a name only if it is no current member's ID. If it is neither, the command fails
//! as it does in etcd, which knows only IDs.

use api::etcdserverpb::{Member, MemberListRequest};
use cli::Failure;
use client::{Client, Error};
use go_compat::{NumberError, quote};

use crate::{Ctl, connect};

/// An argument that is valid so far.
pub(super) enum MemberArgument {
    /// The ID of the member that the argument has named.
    Named(u64),
    /// A hexadecimal number, which can still be a name, such as `db1`.
    Number { text: String, value: u64 },
}

impl MemberArgument {
    /// Parses an argument. Anything but a number is looked up at once, so that the error of
    /// `invalid` precedes the command's other errors, as in etcd.
    pub async fn parse(
        ctl: &mut Ctl<'_>,
        text: String,
        invalid: fn(NumberError) -> Failure,
    ) -> Result<Self, Failure> {
        let mut failure = match go_compat::parse_uint(&text, 16, 64) {
            Ok(value) => return Ok(Self::Number { text, value }),
            Err(error) => invalid(error),
        };
        let listed = match ctl.client_with_deadline().await {
            Ok(client) => members(&client).await.map_err(|error| error.to_string()),
            Err(failure) => Err(failure.message.unwrap_or_default()),
        };
        match listed {
            Ok(members) => named(&members, &text)?.map(Self::Named).ok_or(failure),
            Err(error) => {
                let advice = format!("Cannot look up {} as a name: {error}", quote(&text));
                failure.advice.push(advice);
                Err(failure)
            }
        }
    }

    /// Returns the member's ID. A number that selects no member is left for the server to reject.
    pub async fn id(self, ctl: &Ctl<'_>, client: &Client) -> Result<u64, Failure> {
        let (text, value) = match self {
            Self::Named(id) => return Ok(id),
            Self::Number { text, value } => (text, value),
        };
        // If the lookup fails, the command's own request needs time to report why.
        let client = client.with_timeout(ctl.timeout() / 2);
        let members = members(&client).await.unwrap_or_default();
        if members.iter().any(|member| member.id == value) {
            return Ok(value);
        }
        Ok(named(&members, &text)?.unwrap_or(value))
    }
}

/// Lists the members. That needs no quorum, so that a change gets its own error without one.
async fn members(client: &Client) -> Result<Vec<Member>, Error> {
    let linearizable = false;
    let list = client.member_list(MemberListRequest { linearizable });
    Ok(connect::without_warnings(list).await?.members)
}

/// Returns the ID of the member with this name. A member that has never started has no name.
fn named(members: &[Member], name: &str) -> Result<Option<u64>, Failure> {
    let matches = members.iter().filter(|member| member.name == name);
    let ids: Vec<u64> = matches.map(|member| member.id).collect();
    if name.is_empty() {
        return Ok(None);
    }
    if ids.len() > 1 {
        let ids: Vec<_> = ids.iter().map(|id| format!("{id:x}")).collect();
        return Err(Failure::arguments(format!(
            "member name {} is ambiguous: use one of the IDs {}",
            quote(name),
            ids.join(", ")
        )));
    }
    Ok(ids.first().copied())
}
