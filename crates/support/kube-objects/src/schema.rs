//! The table of Kubernetes' protobuf messages, which `generator/main.go` writes to `schema.txt`.
//!
//! Each line describes a message:
//!
//! ```text
//! PACKAGE.NAME [@API_VERSION | =FORM] NUMBER:NAME:TYPE ...
//! core/v1.Secret @v1 1:metadata:meta/v1.ObjectMeta 2:data:{}bytes 3:type?:string
//! ```
//!
//! * `@` marks a kind, and `=` a message that JSON does not show as a map (see [`Form`]).
//! * A field has its name in JSON. Without a name, its fields belong to the enclosing message. The
//!   suffix `?` omits a zero value, and `!` shows an absent field as `null`.
//! * A type is a scalar, or a message, which needs its package only if that is another one. The
//!   prefix `[]` makes it a list, and `{}` a map with strings as keys.

use std::collections::HashMap;
use std::sync::LazyLock;

const TABLE: &str = include_str!("schema.txt");

static SCHEMA: LazyLock<Schema> =
    LazyLock::new(|| Schema::parse().expect("schema.txt is well-formed"));

struct Schema {
    messages: Vec<Message>,
    /// Positions in `messages`, by API version and kind.
    kinds: HashMap<(&'static str, &'static str), usize>,
}

#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) form: Form,
    pub(crate) fields: Vec<Field>,
}

/// How JSON shows a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Map,
    /// RFC 3339 with whole seconds.
    Time,
    /// RFC 3339 with microseconds.
    MicroTime,
    /// The second field if the first one is 0, and the third if it is 1.
    IntOrString,
    /// The present field with the highest number, or `null`.
    Last,
    /// The only field, or an empty list.
    List,
}

#[derive(Debug)]
pub(crate) struct Field {
    pub(crate) number: u32,
    /// Empty for an inlined message.
    pub(crate) name: &'static str,
    pub(crate) omit_zero: bool,
    pub(crate) null_if_absent: bool,
    pub(crate) shape: Shape,
    pub(crate) element: Type,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Single,
    List,
    Map,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Bool,
    Int,
    Double,
    /// Nanoseconds, shown as Go formats them.
    Duration,
    String,
    /// Shown in base64.
    Bytes,
    /// An embedded JSON or CBOR document.
    Json,
    /// The argument of [`message`].
    Message(usize),
}

/// The message of a kind or field that the table does not have.
pub(crate) static UNKNOWN: Message = Message {
    form: Form::Map,
    fields: Vec::new(),
};

pub(crate) fn kind(api_version: &str, kind: &str) -> &'static Message {
    let found = SCHEMA.kinds.get(&(api_version, kind));
    found.map_or(&UNKNOWN, |at| message(*at))
}

pub(crate) fn message(at: usize) -> &'static Message {
    &SCHEMA.messages[at]
}

/// The positions of the messages, by package and name.
type Positions = HashMap<(&'static str, &'static str), usize>;

impl Schema {
    fn parse() -> Option<Self> {
        let lines = || TABLE.lines().filter(|line| !line.starts_with('#'));
        let mut positions = Positions::new();
        for (at, line) in lines().enumerate() {
            positions.insert(line.split(' ').next()?.split_once('.')?, at);
        }
        let mut messages = Vec::new();
        let mut kinds = HashMap::new();
        for line in lines() {
            let mut words = line.split(' ');
            let (package, name) = words.next()?.split_once('.')?;
            let mut form = Form::Map;
            let mut fields = Vec::new();
            for word in words {
                match word.split_at_checked(1)? {
                    ("@", api_version) => _ = kinds.insert((api_version, name), messages.len()),
                    ("=", "time") => form = Form::Time,
                    ("=", "microtime") => form = Form::MicroTime,
                    ("=", "intorstring") => form = Form::IntOrString,
                    ("=", "last") => form = Form::Last,
                    ("=", "list") => form = Form::List,
                    _ => fields.push(Field::parse(word, package, &positions)?),
                }
            }
            messages.push(Message { form, fields });
        }
        Some(Self { messages, kinds })
    }
}

impl Field {
    fn parse(word: &'static str, package: &'static str, positions: &Positions) -> Option<Self> {
        let (number, rest) = word.split_once(':')?;
        let (name, notation) = rest.split_once(':')?;
        let (shape, element) = match notation.split_at_checked(2) {
            Some(("[]", element)) => (Shape::List, element),
            Some(("{}", element)) => (Shape::Map, element),
            _ => (Shape::Single, notation),
        };
        let element = match element {
            "bool" => Type::Bool,
            "int" => Type::Int,
            "double" => Type::Double,
            "duration" => Type::Duration,
            "string" => Type::String,
            "bytes" => Type::Bytes,
            "json" => Type::Json,
            _ => Type::Message(
                *positions.get(&element.split_once('.').unwrap_or((package, element)))?,
            ),
        };
        Some(Self {
            number: number.parse().ok()?,
            name: name.trim_end_matches(['?', '!']),
            omit_zero: name.ends_with('?'),
            null_if_absent: name.ends_with('!'),
            shape,
            element,
        })
    }
}
