//! Parsers that turn received bytes into events, one at a time.

use testkit::raw::{self, ACK, END_STREAM, kind};

use super::transcript::{Event, Fields, Transcript};

/// The position in the output of an HTTP/1 server.
#[derive(Clone, Copy, Debug)]
pub enum Http1 {
    /// Before a response, which has no body if it is that of a HEAD request.
    Head {
        has_body: bool,
    },
    Chunks,
    Length(usize),
    UntilClose,
    WebSocket,
}

impl Http1 {
    /// Parses the start of `input`. Returns the number of bytes consumed, or `None` if more are needed.
    pub fn parse(&mut self, input: &[u8], out: &mut Transcript) -> Option<usize> {
        let used = match *self {
            Self::Head { has_body } => return self.parse_head(input, has_body, out),
            Self::WebSocket => return parse_web_socket(input, out),
            Self::UntilClose if input.is_empty() => return None,
            Self::UntilClose => {
                out.push(Event::Bytes(input.to_vec()));
                return Some(input.len());
            }
            Self::Length(0) => 0,
            Self::Length(length) => {
                out.push(Event::Bytes(input.get(..length)?.to_vec()));
                length
            }
            Self::Chunks => {
                let start = memchr::memmem::find(input, b"\r\n")? + 2;
                let size = String::from_utf8_lossy(&input[..start - 2]);
                let end = start + usize::from_str_radix(&size, 16).unwrap();
                assert_eq!(input.get(end..end + 2)?, b"\r\n", "the end of a chunk");
                if end > start {
                    out.push(Event::Part(input[start..end].to_vec()));
                    return Some(end + 2);
                }
                end + 2
            }
        };
        out.push(Event::End("end".to_owned()));
        *self = Self::Head { has_body: true };
        Some(used)
    }

    fn parse_head(&mut self, input: &[u8], has_body: bool, out: &mut Transcript) -> Option<usize> {
        let end = memchr::memmem::find(input, b"\r\n\r\n")?;
        let head = String::from_utf8_lossy(&input[..end]);
        let mut lines = head.split("\r\n");
        let status = lines.next().unwrap();
        if status.contains(" 100 ") {
            out.note(status);
            return Some(end + 4);
        }
        let fields = lines.map(|line| line.split_once(": ").unwrap());
        let fields = fields.chain([(":status", status)]);
        let fields: Fields = fields
            .map(|(name, value)| (name.into(), value.into()))
            .collect();
        let field = |name| fields.iter().find(|it| it.0.eq_ignore_ascii_case(name));
        *self = match (field("transfer-encoding"), field("content-length")) {
            _ if status.contains(" 101 ") => Self::WebSocket,
            _ if !has_body => Self::Length(0),
            (Some(_), _) => Self::Chunks,
            (None, Some((_, length))) => Self::Length(length.parse().unwrap()),
            (None, None) => Self::UntilClose,
        };
        out.push(Event::Headers(fields));
        Some(end + 4)
    }
}

/// Parses a frame (RFC 6455, section 5.2). A message gets a newline, as it has in an HTTP stream.
fn parse_web_socket(input: &[u8], out: &mut Transcript) -> Option<usize> {
    let ([first, length], rest) = input.split_first_chunk()?;
    let (length, start) = match length {
        126 => (u16::from_be_bytes(*rest.first_chunk()?) as usize, 4),
        127 => (u64::from_be_bytes(*rest.first_chunk()?) as usize, 10),
        length => (*length as usize, 2),
    };
    let payload = input.get(start..start + length)?;
    out.push(match first {
        0x80 | 0x81 => Event::Part([payload, b"\n"].concat()),
        0x00 | 0x01 => Event::Part(payload.to_vec()),
        0x88 => Event::Other(format!("Close {payload:?}")),
        0x8a => Event::Other("pong".to_owned()),
        _ => Event::Other(format!("frame {first:#x}")),
    });
    Some(start + length)
}

/// The client's state of an HTTP/2 connection with one stream.
pub struct Http2 {
    headers: httlib_hpack::Decoder<'static>,
    /// The send windows of the connection and of the stream.
    pub windows: [i64; 2],
    initial_window: i64,
    /// Acknowledgements that are yet to be sent.
    pub replies: Vec<u8>,
}

impl Http2 {
    pub fn new() -> Self {
        const DEFAULT_WINDOW: i64 = 65_535;
        Self {
            headers: httlib_hpack::Decoder::default(),
            windows: [DEFAULT_WINDOW; 2],
            initial_window: DEFAULT_WINDOW,
            replies: Vec::new(),
        }
    }

    /// Like [`Http1::parse`].
    pub fn parse(&mut self, input: &[u8], out: &mut Transcript) -> Option<usize> {
        let (&[l1, l2, l3, kind, flags, .., stream], rest) = input.split_first_chunk::<9>()?;
        let payload = rest.get(..u32::from_be_bytes([0, l1, l2, l3]) as usize)?;
        let word = |at: usize| u32::from_be_bytes(*payload[at..].first_chunk().unwrap());
        match kind {
            kind::DATA if payload.is_empty() => {}
            kind::DATA => out.push(Event::Part(payload.to_vec())),
            kind::HEADERS if out.has_headers() => out.push(Event::Trailers(self.fields(payload))),
            kind::HEADERS => out.push(Event::Headers(self.fields(payload))),
            // A server may reset the rest of a request once it has responded.
            kind::RST_STREAM if out.has_ended() => {}
            kind::RST_STREAM => out.push(Event::End(format!("reset {}", word(0)))),
            kind::SETTINGS if flags == ACK => {}
            kind::SETTINGS => out.push(Event::Settings(self.apply_settings(payload))),
            kind::PING if flags == ACK => out.note("pong"),
            kind::PING => self.replies.extend(raw::frame(kind::PING, ACK, 0, payload)),
            kind::GOAWAY => {
                let text = String::from_utf8_lossy(&payload[8..]);
                out.note(format!("GOAWAY {} {text}", word(4)).trim_end());
            }
            kind::WINDOW_UPDATE => self.windows[usize::from(stream)] += i64::from(word(0)),
            _ => out.note(format!("frame {kind}")),
        }
        if matches!(kind, kind::DATA | kind::HEADERS) && flags & END_STREAM != 0 {
            out.push(Event::End("end".to_owned()));
        }
        Some(9 + payload.len())
    }

    fn fields(&mut self, block: &[u8]) -> Fields {
        let mut fields = Vec::new();
        self.headers
            .decode(&mut block.to_vec(), &mut fields)
            .unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        let fields = fields.into_iter();
        fields
            .map(|(name, value, _)| (text(name), text(value)))
            .collect()
    }

    fn apply_settings(&mut self, payload: &[u8]) -> Vec<(u16, u32)> {
        const INITIAL_WINDOW_SIZE: u16 = 4;
        let parse = |&[high, low, ref value @ ..]: &[u8; 6]| {
            (u16::from_be_bytes([high, low]), u32::from_be_bytes(*value))
        };
        let settings: Vec<_> = payload.as_chunks().0.iter().map(parse).collect();
        if let Some((_, window)) = settings.iter().find(|it| it.0 == INITIAL_WINDOW_SIZE) {
            self.windows[1] += i64::from(*window) - self.initial_window;
            self.initial_window = i64::from(*window);
        }
        self.replies.extend(raw::frame(kind::SETTINGS, ACK, 0, &[]));
        settings
    }
}
