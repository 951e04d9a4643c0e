//! Go's text formats: numbers, durations, JSON strings, quoted strings and URLs.
//!
//! etcd's flags, log lines, member records and error messages use these formats. Scripts, other
//! members and old data directories depend on them byte for byte.
//!
//! Architecture invariant: this crate is independent of etcd, does no I/O and has no state.

mod base64;
mod duration;
mod hex;
mod json;
mod number;
mod os_error;
pub mod pem;
mod quote;
mod size;
#[cfg(feature = "timestamp")]
mod timestamp;
mod units;
mod unquote;
mod url;

pub use self::base64::{BASE64, push_base64};
pub use duration::{DurationError, GoDuration, MAX_DURATION, format_nanos, parse_duration};
pub use hex::{Hex, hex_bytes, push_hex, push_hex_escapes};
pub use json::{Escape, json_string_end, push_json_string};
pub use number::{NumberError, NumberErrorKind, parse_bool, parse_int, parse_uint};
pub use os_error::os_error;
pub use quote::{is_printable, push_quoted, quote, quote_bytes, shell_word};
pub use size::human_bytes;
#[cfg(feature = "timestamp")]
pub use timestamp::{format_rfc3339, parse_rfc3339, unix_nanos};
pub use units::{parse_long_duration, parse_size};
pub use unquote::unquote;
pub use url::{Url, UrlError, join_host_port, parse_host_port, parse_url_list, split_host_port};
