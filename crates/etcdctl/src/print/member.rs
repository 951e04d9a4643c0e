//! Output of the `member` commands.

use api::etcdserverpb::{
    Member, MemberAddResponse, MemberListResponse, MemberPromoteResponse, MemberRemoveResponse,
    MemberUpdateResponse, ResponseHeader,
};
use cli::Table;
use go_compat::Hex;

use super::{Buffer, Fields, Json, JsonFields, Lines, Object, Printable};

impl Printable for MemberListResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        for member in &self.members {
            lines.line(row(member).join(", "));
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.header.as_ref());
        for member in &self.members {
            fields.id("ID", member.id);
            fields.quoted("Name", &member.name);
            for url in &member.peer_urls {
                fields.quoted("PeerURL", url);
            }
            for url in &member.client_urls {
                fields.quoted("ClientURL", url);
            }
            fields.value("IsLearner", member.is_learner);
            fields.blank_line();
        }
        true
    }

    fn json(&self, hex: bool, out: &mut Buffer) -> bool {
        if hex {
            write_hex(self.header.as_ref(), |_| (), &self.members, out);
        } else {
            self.write(out);
        }
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(self);
        true
    }

    fn table(&self) -> Option<Table> {
        let head = [
            "ID",
            "Status",
            "Name",
            "Peer Addrs",
            "Client Addrs",
            "Is Learner",
        ];
        Some(Table::new(head, self.members.iter().map(row)))
    }
}

fn row(member: &Member) -> [String; 6] {
    // A member publishes its name when it has started.
    let status = if member.name.is_empty() {
        "unstarted"
    } else {
        "started"
    };
    [
        Hex(member.id).to_string(),
        status.to_owned(),
        member.name.clone(),
        member.peer_urls.join(","),
        member.client_urls.join(","),
        member.is_learner.to_string(),
    ]
}

impl Printable for MemberAddResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        let member = self.member.clone().unwrap_or_default();
        let role = if member.is_learner { "as learner " } else { "" };
        let cluster = cluster(self.header.as_ref());
        lines.line(format_args!(
            "Member {:16x} added {role}to cluster {cluster:16x}",
            member.id
        ));
    }

    fn json(&self, hex: bool, out: &mut Buffer) -> bool {
        if hex {
            let added = |object: &mut Object<'_>| {
                object.always("member", &self.member.as_ref().map(HexMember));
            };
            write_hex(self.header.as_ref(), added, &self.members, out);
        } else {
            self.write(out);
        }
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(self);
        true
    }
}

/// The output of a change to an existing member.
#[derive(Clone, Debug)]
pub struct MemberChanged {
    /// What happened, such as `removed from`.
    change: &'static str,
    id: u64,
    /// The responses to all of these changes have the same fields as a member list.
    list: MemberListResponse,
}

impl MemberChanged {
    fn new(
        change: &'static str,
        id: u64,
        header: Option<ResponseHeader>,
        members: Vec<Member>,
    ) -> Self {
        let list = MemberListResponse { header, members };
        Self { change, id, list }
    }

    /// Creates the output of `member remove`.
    pub fn removed(id: u64, response: MemberRemoveResponse) -> Self {
        Self::new("removed from", id, response.header, response.members)
    }

    /// Creates the output of `member update`.
    pub fn updated(id: u64, response: MemberUpdateResponse) -> Self {
        Self::new("updated in", id, response.header, response.members)
    }

    /// Creates the output of `member promote`.
    pub fn promoted(id: u64, response: MemberPromoteResponse) -> Self {
        Self::new("promoted in", id, response.header, response.members)
    }
}

impl Printable for MemberChanged {
    fn simple(&self, lines: &mut Lines<'_>) {
        let cluster = cluster(self.list.header.as_ref());
        lines.line(format_args!(
            "Member {:16x} {} cluster {cluster:16x}",
            self.id, self.change
        ));
    }

    fn json(&self, hex: bool, out: &mut Buffer) -> bool {
        self.list.json(hex, out)
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        self.list.protobuf(out)
    }
}

fn cluster(header: Option<&ResponseHeader>) -> u64 {
    header.map_or(0, |header| header.cluster_id)
}

/// Writes JSON with hexadecimal IDs. `added` writes the fields between the header and the members.
fn write_hex(
    header: Option<&ResponseHeader>,
    added: impl FnOnce(&mut Object<'_>),
    members: &[Member],
    out: &mut Buffer,
) {
    Object::write(out, |object| {
        object.always("header", &header.map(HexHeader));
        added(object);
        let members: Vec<_> = members.iter().map(HexMember).collect();
        object.always("members", &members);
    });
}

struct HexHeader<'a>(&'a ResponseHeader);

impl JsonFields for HexHeader<'_> {
    fn members(&self, object: &mut Object<'_>) {
        object.always("cluster_id", &Hex(self.0.cluster_id).to_string());
        object.always("member_id", &Hex(self.0.member_id).to_string());
        object.field("revision", &self.0.revision);
        object.field("raft_term", &self.0.raft_term);
    }
}

struct HexMember<'a>(&'a Member);

impl JsonFields for HexMember<'_> {
    fn members(&self, object: &mut Object<'_>) {
        object.always("ID", &Hex(self.0.id).to_string());
        object.field("name", &self.0.name);
        object.field("peerURLs", &self.0.peer_urls);
        object.field("clientURLs", &self.0.client_urls);
        object.field("isLearner", &self.0.is_learner);
    }
}
