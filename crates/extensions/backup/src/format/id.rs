//! Identifiers, which are written as hexadecimal numbers of a fixed length.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

macro_rules! hex_number {
    ($(#[$doc:meta])* $name:ident($number:ty)) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[serde(into = "String", try_from = "String")]
        pub struct $name(pub $number);

        impl $name {
            const BYTES: usize = size_of::<$number>();

            /// Returns the start of the SHA-256 of the concatenated `parts`.
            pub fn of(parts: &[&[u8]]) -> Self {
                let hash = parts.iter().fold(Sha256::new(), Sha256::chain_update).finalize();
                let mut start = [0; Self::BYTES];
                start.copy_from_slice(&hash[..Self::BYTES]);
                Self(<$number>::from_be_bytes(start))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:01$x}", self.0, 2 * Self::BYTES)
            }
        }

        impl FromStr for $name {
            type Err = &'static str;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let parsed = <$number>::from_str_radix(text, 16).ok().map(Self);
                parsed.filter(|id| id.to_string() == text).ok_or("invalid ID")
            }
        }

        impl From<$name> for String {
            fn from(id: $name) -> Self {
                id.to_string()
            }
        }

        impl TryFrom<String> for $name {
            type Error = &'static str;

            fn try_from(text: String) -> Result<Self, Self::Error> {
                text.parse()
            }
        }
    };
}

hex_number! {
    /// The ID of a history, an upload, a cluster or a member.
    Id(u64)
}

hex_number! {
    /// The first 128 bits of a SHA-256. That of a manifest is its ID.
    Digest(u128)
}
