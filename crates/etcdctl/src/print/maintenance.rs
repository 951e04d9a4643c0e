//! Output for alarms, leadership transfers, downgrades and plain acknowledgements.

use api::etcdserverpb::{
    AlarmMember, AlarmResponse, AlarmType, DowngradeResponse, MoveLeaderResponse, ResponseHeader,
};
use go_compat::Hex;

use super::{Buffer, Fields, Json, Lines, Object, Printable, as_message};

impl Printable for AlarmResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        for alarm in &self.alarms {
            lines.line(proto_text(alarm));
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.header.as_ref());
        for alarm in &self.alarms {
            fields.id("MemberID", alarm.member_id);
            fields.value("AlarmType", name(alarm));
            fields.blank_line();
        }
        true
    }

    as_message!();
}

fn name(alarm: &AlarmMember) -> String {
    let known = AlarmType::try_from(alarm.alarm);
    known.map_or_else(
        |_| alarm.alarm.to_string(),
        |known| known.as_str_name().to_owned(),
    )
}

/// Formats an alarm in the protobuf text format, which omits zero values.
fn proto_text(alarm: &AlarmMember) -> String {
    let member = (alarm.member_id != 0).then(|| format!("memberID:{}", alarm.member_id));
    let kind = (alarm.alarm != 0).then(|| format!("alarm:{}", name(alarm)));
    let parts: Vec<_> = member.into_iter().chain(kind).collect();
    parts.join(" ")
}

/// The output of `move-leader`.
#[derive(Clone, Copy, Debug)]
pub struct LeaderMoved {
    /// The old leader.
    pub from: u64,
    /// The new leader.
    pub to: u64,
    /// The old leader's response.
    pub response: MoveLeaderResponse,
}

impl Printable for LeaderMoved {
    fn simple(&self, lines: &mut Lines<'_>) {
        lines.line(format_args!(
            "Leadership transferred from {} to {}",
            Hex(self.from),
            Hex(self.to)
        ));
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        Object::write(out, |object| object.field("header", &self.response.header));
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(&self.response);
        true
    }
}

/// The output of a `downgrade` subcommand.
#[derive(Clone, Copy, Debug)]
pub struct Downgraded<'a> {
    /// Name of the subcommand.
    pub action: &'a str,
    /// The server's response.
    pub response: &'a DowngradeResponse,
}

impl Printable for Downgraded<'_> {
    fn simple(&self, lines: &mut Lines<'_>) {
        lines.line(format_args!(
            "Downgrade {} success, cluster version {}",
            self.action, self.response.version
        ));
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        self.response.write(out);
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(self.response);
        true
    }
}

/// The output of a request whose response has only a header.
#[derive(Clone, Debug)]
pub struct Acknowledged {
    message: Vec<u8>,
    header: Option<ResponseHeader>,
}

impl Acknowledged {
    /// Creates the output from the line for the `simple` format and the response header.
    pub fn new(message: impl Into<Vec<u8>>, header: Option<ResponseHeader>) -> Self {
        let message = message.into();
        Self { message, header }
    }
}

impl Printable for Acknowledged {
    fn simple(&self, lines: &mut Lines<'_>) {
        lines.bytes(&self.message);
        lines.bytes(b"\n");
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.header.as_ref());
        true
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        Object::write(out, |object| object.field("header", &self.header));
        true
    }

    /// All such responses have the header as their first field, so any of their types encodes it.
    fn protobuf(&self, out: &mut Buffer) -> bool {
        let header = self.header;
        out.message(&MoveLeaderResponse { header });
        true
    }
}
