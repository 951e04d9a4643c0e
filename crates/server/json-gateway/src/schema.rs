//! Message schema, built from the descriptors of the `.proto` files.

use std::collections::HashMap;

use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet};

/// Identifies a message type in a [`Schema`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageId(pub(crate) usize);

/// All messages and enums of the client API.
#[derive(Debug)]
pub struct Schema {
    pub(crate) messages: Vec<Message>,
    pub(crate) enums: Vec<Enum>,
    by_name: HashMap<String, MessageId>,
}

/// A message type.
#[derive(Debug, Default)]
pub(crate) struct Message {
    /// The fields, sorted by number.
    pub fields: Vec<Field>,
    /// Maps every accepted JSON name to an index into `fields`.
    names: HashMap<String, usize>,
}

/// A field of a message.
#[derive(Debug)]
pub(crate) struct Field {
    pub number: u32,
    /// The name in the `.proto` file, which responses use.
    pub name: String,
    /// The camel case name, which error messages use.
    pub json_name: String,
    pub kind: Kind,
    pub repeated: bool,
    /// The full name of the containing oneof, if any.
    pub oneof: Option<String>,
}

/// The type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Bool,
    Int64,
    Uint64,
    Int32,
    Uint32,
    String,
    Bytes,
    Enum(usize),
    Message(MessageId),
}

/// An enum type.
#[derive(Debug)]
pub(crate) struct Enum {
    pub values: Vec<(String, i32)>,
}

impl Schema {
    /// Builds the schema of the client API.
    ///
    /// # Panics
    /// If the descriptors embedded in the binary are invalid.
    pub fn for_client_api() -> Self {
        let files = FileDescriptorSet::decode(api::DESCRIPTORS)
            .expect("the embedded descriptors are valid");
        Self::new(&files)
    }

    /// Looks up a message by its full name, such as `etcdserverpb.RangeRequest`.
    pub fn message(&self, name: &str) -> Option<MessageId> {
        self.by_name.get(name).copied()
    }

    fn new(files: &FileDescriptorSet) -> Self {
        let mut descriptor = Descriptors::default();
        for file in &files.file {
            descriptor.collect(file.package(), &file.message_type, &file.enum_type);
        }
        let by_name: HashMap<String, MessageId> = descriptor
            .messages
            .iter()
            .enumerate()
            .map(|(at, (name, _))| (name.clone(), MessageId(at)))
            .collect();
        let enums: HashMap<String, usize> = descriptor
            .enums
            .iter()
            .enumerate()
            .map(|(at, (name, _))| (name.clone(), at))
            .collect();
        let messages = descriptor
            .messages
            .iter()
            .map(|(name, message)| Message::new(name, message, &by_name, &enums));
        Self {
            messages: messages.collect(),
            enums: descriptor
                .enums
                .iter()
                .map(|(_, descriptor)| Enum::new(descriptor))
                .collect(),
            by_name,
        }
    }
}

/// Descriptors with their full names.
#[derive(Default)]
struct Descriptors<'a> {
    messages: Vec<(String, &'a DescriptorProto)>,
    enums: Vec<(String, &'a EnumDescriptorProto)>,
}

impl<'a> Descriptors<'a> {
    fn collect(
        &mut self,
        scope: &str,
        messages: &'a [DescriptorProto],
        enums: &'a [EnumDescriptorProto],
    ) {
        for descriptor in enums {
            self.enums
                .push((format!("{scope}.{}", descriptor.name()), descriptor));
        }
        for message in messages {
            let name = format!("{scope}.{}", message.name());
            self.collect(&name, &message.nested_type, &message.enum_type);
            self.messages.push((name, message));
        }
    }
}

impl Message {
    fn new(
        name: &str,
        message: &DescriptorProto,
        messages: &HashMap<String, MessageId>,
        enums: &HashMap<String, usize>,
    ) -> Self {
        let mut fields: Vec<Field> = message
            .field
            .iter()
            .filter_map(|field| {
                let kind = kind(field, messages, enums)?;
                let oneof = field
                    .oneof_index
                    .and_then(|index| message.oneof_decl.get(index as usize));
                Some(Field {
                    number: field.number() as u32,
                    name: field.name().to_owned(),
                    json_name: field.json_name().to_owned(),
                    kind,
                    repeated: field.label() == Label::Repeated,
                    oneof: oneof.map(|oneof| format!("{name}.{}", oneof.name())),
                })
            })
            .collect();
        fields.sort_by_key(|field| field.number);
        // If a camel case name equals another field's `.proto` name, the camel case name wins.
        let own = fields
            .iter()
            .enumerate()
            .map(|(at, field)| (field.name.clone(), at));
        let camel = fields
            .iter()
            .enumerate()
            .map(|(at, field)| (field.json_name.clone(), at));
        let names = own.chain(camel).collect();
        Self { fields, names }
    }

    /// Looks up a field by either of its JSON names.
    pub fn field_by_name(&self, name: &str) -> Option<&Field> {
        self.names.get(name).map(|at| &self.fields[*at])
    }

    /// Looks up a field by number.
    pub fn field_by_number(&self, number: u32) -> Option<&Field> {
        let at = self
            .fields
            .binary_search_by_key(&number, |field| field.number);
        at.ok().map(|at| &self.fields[at])
    }
}

/// Returns the type of a field, or `None` for types that the client API does not use.
fn kind(
    field: &FieldDescriptorProto,
    messages: &HashMap<String, MessageId>,
    enums: &HashMap<String, usize>,
) -> Option<Kind> {
    let name = field.type_name().trim_start_matches('.');
    Some(match field.r#type() {
        Type::Bool => Kind::Bool,
        Type::Int64 => Kind::Int64,
        Type::Uint64 => Kind::Uint64,
        Type::Int32 => Kind::Int32,
        Type::Uint32 => Kind::Uint32,
        Type::String => Kind::String,
        Type::Bytes => Kind::Bytes,
        Type::Enum => Kind::Enum(*enums.get(name)?),
        Type::Message => Kind::Message(*messages.get(name)?),
        _ => return None,
    })
}

impl Kind {
    /// Returns the type's name in error messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Bool => "bool",
            Self::Int64 => "int64",
            Self::Uint64 => "uint64",
            Self::Int32 => "int32",
            Self::Uint32 => "uint32",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Enum(_) => "enum",
            Self::Message(_) => "message",
        }
    }
}

impl Enum {
    fn new(descriptor: &EnumDescriptorProto) -> Self {
        let values = descriptor.value.iter();
        Self {
            values: values
                .map(|value| (value.name().to_owned(), value.number()))
                .collect(),
        }
    }

    pub fn number(&self, name: &str) -> Option<i32> {
        self.values
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, number)| *number)
    }

    pub fn name(&self, number: i32) -> Option<&str> {
        self.values
            .iter()
            .find(|(_, known)| *known == number)
            .map(|(name, _)| &**name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_under_both_names() {
        let schema = Schema::for_client_api();
        let range = schema.message("etcdserverpb.RangeRequest").unwrap();
        let range = &schema.messages[range.0];
        assert_eq!(range.field_by_name("range_end").unwrap().number, 2);
        assert_eq!(range.field_by_name("rangeEnd").unwrap().number, 2);
        assert!(range.field_by_name("RangeEnd").is_none());
        assert_eq!(
            range.field_by_number(13).unwrap().name,
            "max_create_revision"
        );
        let add = schema.message("etcdserverpb.MemberAddRequest").unwrap();
        let add = schema.messages[add.0].field_by_name("peerURLs").unwrap();
        assert_eq!((add.number, add.repeated), (1, true));
        let op = schema.message("etcdserverpb.RequestOp").unwrap();
        let put = schema.messages[op.0].field_by_name("requestPut").unwrap();
        assert_eq!(put.oneof.as_deref(), Some("etcdserverpb.RequestOp.request"));
    }
}
