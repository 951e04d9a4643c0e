//! One line of a script.
//!
//! * `Method JSON` is a call. In its request, `'text'` stands for the base64 of the text.
//! * `GET URL` is an HTTP request.
//! * Any other line is a program with its arguments. ` < TEXT` is its input, with `\n` for a newline.
//!
//! ` > TEXT` ends a step as soon as its output has the text, plain or in base64. ` >> PREFIX` ends it
//! as soon as the server has [`MIN_KEYS`](super::fixture::MIN_KEYS) keys with the prefix.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use json_gateway::{ROUTES, Route};
use member_api::method::Method;
use memchr::memmem;

use crate::Error;

/// A parsed line.
#[derive(Debug)]
pub struct Step {
    pub action: Action,
    pub until: Until,
}

/// What a step does.
#[derive(Debug)]
pub enum Action {
    Call { method: Method, json: String },
    Get { url: String },
    Program { words: Vec<String>, input: String },
}

/// When a step ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Until {
    Finished,
    Output(String),
    Keys(String),
}

impl Step {
    pub fn parse(line: &str) -> Result<Self, Error> {
        let (line, until) = if let Some((line, prefix)) = line.split_once(" >> ") {
            (line, Until::Keys(prefix.to_owned()))
        } else if let Some((line, text)) = line.split_once(" > ") {
            (line, Until::Output(text.to_owned()))
        } else {
            (line, Until::Finished)
        };
        let (name, rest) = line.split_once(' ').unwrap_or((line, "{}"));
        let action = if name == "GET" {
            let url = rest.to_owned();
            Action::Get { url }
        } else if is_request(line) {
            let method = Method::ALL.iter().find(|it| format!("{it:?}") == name);
            let method = *method.ok_or_else(|| Error::Wide(format!("unknown method {name}")))?;
            let json = with_base64(rest);
            Action::Call { method, json }
        } else {
            let (line, input) = line.split_once(" < ").unwrap_or((line, ""));
            Action::Program {
                words: line.split(' ').map(str::to_owned).collect(),
                input: input.replace("\\n", "\n"),
            }
        };
        Ok(Self { action, until })
    }
}

/// Returns whether a line is a call or an HTTP request, as opposed to a program.
pub fn is_request(line: &str) -> bool {
    line.starts_with(char::is_uppercase)
}

/// Returns the route of a method in the JSON API.
pub fn route_of(method: Method) -> Option<&'static Route> {
    ROUTES
        .iter()
        .find(|it| Method::of(it.method) == Some(method))
}

fn with_base64(json: &str) -> String {
    let parts = json.split('\'').enumerate();
    let parts = parts.map(|(at, part)| match at % 2 {
        0 => part.to_owned(),
        _ => format!("\"{}\"", BASE64_STANDARD.encode(part)),
    });
    parts.collect()
}

/// Searches output that arrives in chunks for a text, plain or in base64.
pub struct Search {
    needles: [String; 2],
    /// The end of the earlier chunks, in which a match may begin.
    tail: Vec<u8>,
}

impl Search {
    pub fn new(text: &str) -> Self {
        Self {
            needles: [text.to_owned(), BASE64_STANDARD.encode(text)],
            tail: Vec::new(),
        }
    }

    /// Returns whether the text ends in this chunk.
    pub fn finds(&mut self, chunk: &[u8]) -> bool {
        let overlap = self.needles[1].len();
        let (head, _) = chunk.split_at(overlap.min(chunk.len()));
        self.tail.extend(head);
        let is_in = |bytes: &[u8]| {
            let mut needles = self.needles.iter();
            needles.any(|needle| memmem::find(bytes, needle.as_bytes()).is_some())
        };
        let is_found = is_in(&self.tail) || is_in(chunk);
        if chunk.len() > overlap {
            self.tail = chunk[chunk.len() - overlap..].to_vec();
        }
        is_found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_text_and_base64_across_chunks() {
        for (output, is_there) in [
            ("a long line with key/last in it", true),
            (r#"{"kv":{"key":"a2V5L2xhc3Q="}}"#, true),
            ("a long line with key/ and last", false),
        ] {
            for size in 1..=output.len() {
                let mut search = Search::new("key/last");
                let mut chunks = output.as_bytes().chunks(size);
                assert_eq!(chunks.any(|it| search.finds(it)), is_there, "{size}");
            }
        }
    }
}
