//! Objects in CBOR, in the subset that Kubernetes writes.

use ciborium_io::Read as _;
use ciborium_ll::{Decoder, Header, simple};

use crate::Error;
use crate::node::{Budget, Node};

/// The tag for self-described CBOR, with which every stored object starts.
pub(crate) const MAGIC: &[u8] = b"\xd9\xd9\xf7";
const SELF_DESCRIBED_TAG: u64 = 55799;
/// Marks the bytes that JSON shows in base64. Untagged bytes are strings.
const BASE64_TAG: u64 = 22;
const INVALID: Error = Error::Invalid("CBOR");

/// Parses a document that is inside `depth` maps and lists.
pub(crate) fn parse(bytes: &[u8], budget: &mut Budget, depth: usize) -> Result<Node, Error> {
    let mut parser = Parser {
        decoder: Decoder::from(bytes),
        length: bytes.len(),
        budget,
    };
    let node = parser.node(depth)?;
    if parser.remaining() != 0 {
        return Err(INVALID);
    }
    Ok(node)
}

struct Parser<'a> {
    decoder: Decoder<&'a [u8]>,
    length: usize,
    budget: &'a mut Budget,
}

impl Parser<'_> {
    fn remaining(&mut self) -> usize {
        self.length - self.decoder.offset()
    }

    fn header(&mut self) -> Result<Header, Error> {
        loop {
            match self.decoder.pull().map_err(|_| INVALID)? {
                Header::Tag(SELF_DESCRIBED_TAG) => {}
                header => return Ok(header),
            }
        }
    }

    fn bytes(&mut self, length: usize) -> Result<Vec<u8>, Error> {
        if length > self.remaining() {
            return Err(INVALID);
        }
        let mut bytes = vec![0; length];
        self.decoder.read_exact(&mut bytes).map_err(|_| INVALID)?;
        Ok(bytes)
    }

    /// Reads the string that must come next.
    fn string(&mut self) -> Result<Vec<u8>, Error> {
        match self.header()? {
            Header::Bytes(Some(length)) | Header::Text(Some(length)) => self.bytes(length),
            _ => Err(INVALID),
        }
    }

    fn node(&mut self, depth: usize) -> Result<Node, Error> {
        self.budget.spend(depth)?;
        Ok(match self.header()? {
            Header::Simple(simple::NULL) => Node::Null,
            Header::Simple(simple::FALSE) => Node::Bool(false),
            Header::Simple(simple::TRUE) => Node::Bool(true),
            Header::Positive(number) => Node::Int(number.into()),
            Header::Negative(number) => Node::Int(-1 - i128::from(number)),
            Header::Float(number) => Node::float(number)?,
            Header::Bytes(Some(length)) | Header::Text(Some(length)) => {
                Node::string(self.bytes(length)?)
            }
            Header::Tag(BASE64_TAG) => Node::base64(&self.string()?),
            Header::Array(Some(length)) => {
                // Collecting results reserves no memory for the declared length.
                let items = (0..length).map(|_| self.node(depth + 1));
                Node::List(items.collect::<Result<_, _>>()?)
            }
            Header::Map(Some(length)) => {
                let entries = (0..length).map(|_| {
                    let key = String::from_utf8(self.string()?);
                    let key = key.map_err(|_| Error::Invalid("UTF-8 in a map key"))?;
                    Ok((key, self.node(depth + 1)?))
                });
                Node::map(entries.collect::<Result<_, _>>()?)
            }
            Header::Break => return Err(INVALID),
            _ => return Err(Error::Unsupported("CBOR item")),
        })
    }
}
