//! The members to compare, and the call through which each one is read.

use std::io::Write as _;
use std::time::Duration;

use api::etcdserverpb::{MemberListRequest, RangeRequest, RangeResponse, ResponseHeader};
use cli::Failure;
use client::{Client, Code, Error};
use futures_util::future::{join_all, select_ok};

use crate::Ctl;
use crate::commands::targets::{CLUSTER, is_unsupported};
use crate::connect::without_warnings;
use crate::print::printable;

/// The largest response with several keys, in bytes. It bounds the memory for each member.
const MAX_PAGE_BYTES: usize = 16 << 20;

/// How long a linearizable read may take before the member counts as cut off.
const LINEARIZABLE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Consistency {
    Linearizable,
    Serializable,
}

/// A member's revision.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub revision: i64,
    /// Whether the member had applied everything that was committed when it was asked.
    pub is_current: bool,
}

/// A member that responds.
pub(super) struct Member {
    pub name: String,
    /// False once it has failed a linearizable read, as a learner or a member without a quorum does.
    has_quorum: bool,
    client: Client,
    /// Whether it serves this user the call that also reads a withdrawn member.
    serves_stored: bool,
}

impl Member {
    /// Reads from this member's own data.
    pub async fn read(&self, request: RangeRequest) -> Result<RangeResponse, Error> {
        let client = match request.limit {
            // A single value may be larger than a page.
            1 => &self.client,
            _ => &self.client.with_receive_limit(MAX_PAGE_BYTES),
        };
        // The callers expect some errors, and report the others.
        if self.serves_stored {
            without_warnings(client.stored_range(request)).await
        } else {
            without_warnings(client.range(request)).await
        }
    }

    /// Returns the member's revision, from a linearizable read if it serves one.
    pub async fn position(&mut self, range: &RangeRequest) -> Result<Position, Failure> {
        let mut current = None;
        if self.has_quorum {
            let read = tokio::time::timeout(
                LINEARIZABLE_TIMEOUT,
                self.header(range, Consistency::Linearizable),
            );
            current = read.await.ok().and_then(Result::ok);
            self.has_quorum = current.is_some();
        }
        let header = match current {
            Some(header) => Ok(header),
            None => self.header(range, Consistency::Serializable).await,
        };
        Ok(Position {
            revision: header.map_err(|error| self.failure(&error))?.revision,
            is_current: self.has_quorum,
        })
    }

    /// Describes the failure of a read.
    pub fn failure(&self, error: &Error) -> Failure {
        let advice = if error.is(&api::Error::Compacted) {
            "; the comparison must end before the next compaction, and no member may lag behind the last"
        } else {
            ""
        };
        Failure::error(format!("cannot read {}: {error}{advice}", self.name))
    }

    /// Reads the first key of the range, which needs no further permission and takes no time.
    async fn header(
        &self,
        range: &RangeRequest,
        consistency: Consistency,
    ) -> Result<ResponseHeader, Error> {
        let request = RangeRequest {
            key: range.key.clone(),
            count_only: true,
            serializable: consistency == Consistency::Serializable,
            ..Default::default()
        };
        Ok(self.read(request).await?.header.unwrap_or_default())
    }
}

/// Returns the members that respond, and the names of the others, whose errors it prints.
pub(super) async fn connect(
    ctl: &mut Ctl<'_>,
    range: &RangeRequest,
) -> Result<(Vec<Member>, Vec<String>), Failure> {
    let config = ctl.config().await?;
    let client = ctl.client().await?.with_timeout(ctl.timeout());
    let list = client.member_list(MemberListRequest::default()).await;
    let list = list.map_err(Failure::error)?.members;
    let name_of = |id: u64| {
        let named = list.iter().find(|it| it.id == id && !it.name.is_empty());
        let name = &named?.name;
        let is_unique = list.iter().filter(|it| it.name == *name).count() == 1;
        is_unique.then(|| printable(name.as_bytes()))
    };
    let label = |id| name_of(id).unwrap_or_else(|| format!("{id:x}"));
    let targets: Vec<(String, Vec<String>)> = if ctl.flag(&CLUSTER) || config.endpoints.len() == 1 {
        let members = list.iter();
        members
            .map(|it| (label(it.id), it.client_urls.clone()))
            .collect()
    } else {
        let endpoints = config.endpoints.into_iter();
        endpoints.map(|url| (url.clone(), vec![url])).collect()
    };

    let probes = targets.iter();
    let probes = probes.map(|(_, urls)| probe_any(&client, urls, range));
    let probed = join_all(probes).await;
    let mut members: Vec<Member> = Vec::new();
    let mut cluster_id = None;
    let mut unread = Vec::new();
    for ((target, _), result) in targets.into_iter().zip(probed) {
        let checked = result.and_then(|(mut member, header)| {
            member.name = label(header.member_id);
            if *cluster_id.get_or_insert(header.cluster_id) != header.cluster_id {
                return Err("it belongs to another cluster".to_owned());
            }
            // A proxy, or a URL such as localhost that several members advertise.
            if members.iter().any(|other| other.name == member.name) {
                return Err(format!("its URL leads to {}", member.name));
            }
            Ok(member)
        });
        match checked {
            Ok(member) => members.push(member),
            Err(reason) => {
                writeln!(ctl.call.err, "Cannot read {target}: {reason}")?;
                unread.push(target);
            }
        }
    }
    if members.len() < 2 {
        return Err(Failure::error(
            "a comparison needs two members that respond",
        ));
    }
    members.sort_by(|a, b| a.name.cmp(&b.name));
    Ok((members, unread))
}

/// Returns the member behind the first of `urls` that responds.
async fn probe_any(
    client: &Client,
    urls: &[String],
    range: &RangeRequest,
) -> Result<(Member, ResponseHeader), String> {
    if urls.is_empty() {
        return Err("it has not started yet".to_owned());
    }
    let probes = urls.iter();
    let probes = probes.map(|url| Box::pin(probe(client, url, range)));
    let (first, _) = select_ok(probes).await.map_err(|it| it.to_string())?;
    Ok(first)
}

async fn probe(
    client: &Client,
    url: &str,
    range: &RangeRequest,
) -> Result<(Member, ResponseHeader), Error> {
    let mut member = Member {
        name: String::new(),
        has_quorum: true,
        client: client.at(url)?,
        serves_stored: true,
    };
    let header = match member.header(range, Consistency::Serializable).await {
        Err(error) if is_unsupported(&error) || error.code() == Code::PermissionDenied => {
            member.serves_stored = false;
            member.header(range, Consistency::Serializable).await?
        }
        result => result?,
    };
    Ok((member, header))
}
