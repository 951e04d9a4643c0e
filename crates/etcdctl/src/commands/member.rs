//! `etcdctl member`.

use api::etcdserverpb::{
    MemberAddRequest, MemberAddResponse, MemberListRequest, MemberPromoteRequest,
    MemberRemoveRequest, MemberUpdateRequest,
};
use cli::{Command, Failure, Flag};
use go_compat::quote;

use super::arguments::exactly;
use super::get::serializable;
use super::member_argument::MemberArgument;
use crate::print::{Format, MemberChanged};
use crate::{Ctl, online};

const PEER_URLS: Flag<String> =
    Flag::text("peer-urls", "", "comma-separated peer URLs of the member");
const LEARNER: Flag<bool> =
    Flag::switch("learner", "add the member as a learner (non-voting member)");
const CONSISTENCY: Flag<String> = Flag::text(
    "consistency",
    "l",
    "read consistency: l (linearizable) or s (serializable, may be stale)",
)
.values(&["l", "s"]);

pub(super) fn command() -> Command {
    Command::new(
        "member <subcommand>",
        "Shows and changes the members of the cluster",
    )
    .command(
        Command::new("add <memberName> [options]", "Registers a new member and prints the settings to start it with")
            .flag(&PEER_URLS)
            .flag(&LEARNER)
            .run(online(add)),
    )
    .command(
        Command::new("remove <memberID>", "Takes a member out of the cluster permanently")
            .long("Takes a member, given by its ID or name, out of the cluster permanently.")
            .run(online(remove)),
    )
    .command(
        Command::new("update <memberID> [options]", "Changes the peer URLs of a member")
            .long("Changes the peer URLs of a member, given by its ID or name.")
            .flag(&PEER_URLS)
            .run(online(update)),
    )
    .command(
        Command::new("list", "Shows the members with their IDs and URLs")
            .long(
                "Shows the members with their IDs and URLs. In the simple format, each line has \
                 the ID, status (started or unstarted), name, peer URLs, client URLs, and \
                 whether the member is a learner.",
            )
            .flag(&CONSISTENCY)
            .run(online(list)),
    )
    .command(
        Command::new(
            "promote <memberID>",
            "Turns a learner into a voting member",
        )
        .long("Promotes a learner, given by its ID or name, to a voting member. The learner must have caught up with the leader.")
        .run(online(promote)),
    )
}

async fn add(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let mut names = ctl.call.string_args();
    if names.len() > 1 {
        let mut message = String::from("too many arguments");
        for name in &names {
            if name.to_lowercase().starts_with("http") {
                message.push_str(", did you mean --peer-urls=");
                message.push_str(name);
            }
        }
        return Err(Failure::arguments(message));
    }
    let name = names
        .pop()
        .ok_or_else(|| Failure::arguments("member name not provided"))?;
    let urls = peer_urls(ctl)?;
    let client = ctl.client_with_deadline().await?;
    let request = MemberAddRequest {
        peer_urls: validated_urls(&urls)?,
        is_learner: ctl.flag(&LEARNER),
    };
    let response = client.member_add(request).await.map_err(Failure::error)?;
    ctl.print(&response)?;
    if ctl.style().format == Format::Simple {
        ctl.print_line(startup_env(&name, &urls, &response))?;
    }
    Ok(())
}

/// Returns the environment variables to start the new member with.
fn startup_env(name: &str, urls: &str, response: &MemberAddResponse) -> String {
    let new = response.member.as_ref().map_or(0, |member| member.id);
    let members = response.members.iter().flat_map(|member| {
        let name = if member.id == new { name } else { &member.name };
        member
            .peer_urls
            .iter()
            .map(move |url| format!("{name}={url}"))
    });
    let cluster = members.collect::<Vec<_>>().join(",");
    format!(
        "\nETCD_NAME={}\nETCD_INITIAL_CLUSTER={}\nETCD_INITIAL_ADVERTISE_PEER_URLS={}\n\
         ETCD_INITIAL_CLUSTER_STATE=\"existing\"",
        quote(name),
        quote(&cluster),
        quote(urls)
    )
}

async fn remove(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let member = member_argument(ctl).await?;
    let client = ctl.client_with_deadline().await?;
    let id = member.id(ctl, &client).await?;
    let response = client.member_remove(MemberRemoveRequest { id }).await;
    ctl.print(&MemberChanged::removed(
        id,
        response.map_err(Failure::error)?,
    ))
}

async fn update(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let member = member_argument(ctl).await?;
    let urls = peer_urls(ctl)?;
    let client = ctl.client_with_deadline().await?;
    let peer_urls = validated_urls(&urls)?;
    let id = member.id(ctl, &client).await?;
    let response = client
        .member_update(MemberUpdateRequest { id, peer_urls })
        .await;
    ctl.print(&MemberChanged::updated(
        id,
        response.map_err(Failure::error)?,
    ))
}

async fn promote(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let member = member_argument(ctl).await?;
    let client = ctl.client_with_deadline().await?;
    let id = member.id(ctl, &client).await?;
    let response = client.member_promote(MemberPromoteRequest { id }).await;
    ctl.print(&MemberChanged::promoted(
        id,
        response.map_err(Failure::error)?,
    ))
}

async fn list(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let linearizable = !serializable(&ctl.flag(&CONSISTENCY))?;
    let client = ctl.client_with_deadline().await?;
    let response = client.member_list(MemberListRequest { linearizable }).await;
    ctl.print(&response.map_err(Failure::error)?)
}

async fn member_argument(ctl: &mut Ctl<'_>) -> Result<MemberArgument, Failure> {
    let [text] = exactly(ctl, "member ID is not provided")?;
    let invalid =
        |error| Failure::arguments(format!("bad member ID arg ({error}), expecting ID in Hex"));
    MemberArgument::parse(ctl, text, invalid).await
}

fn peer_urls(ctl: &Ctl<'_>) -> Result<String, Failure> {
    let urls = ctl.flag(&PEER_URLS);
    if urls.is_empty() {
        return Err(Failure::arguments("member peer urls not provided"));
    }
    Ok(urls)
}

/// Validates a comma-separated URL list and returns the URLs without normalizing them.
fn validated_urls(urls: &str) -> Result<Vec<String>, Failure> {
    go_compat::parse_url_list(urls.split(',')).map_err(Failure::error)?;
    Ok(urls.split(',').map(|url| url.trim().to_owned()).collect())
}
