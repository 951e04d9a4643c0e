//! Parsers for PEM files, certificates, revocation lists and the ClientHello.
//!
//! Certificates and revocation lists are read with [`der::Reader`], by the rules of Go's
//! `crypto/x509`. An input either parses completely or is rejected, so no later check can mistake
//! a part that was not understood for one that is absent. Errors are Go's messages.
//! The module `portability` warns about the few certificates that only Stele accepts.
//!
//! Every decision about an identity must start from these parsers, because a second parser could
//! read another name from the same bytes. They also follow Go where it is more tolerant than the
//! standard:
//!
//! * An empty relative distinguished name is skipped, and those after it still count.
//! * A subject alternative name with a constructed tag, or a tag of another class, is skipped.
//! * Extensions in a certificate of version 1 or 2 are ignored.
//! * An empty key usage or extended key usage counts as absent.

pub(crate) mod algorithm;
pub(crate) mod alt_names;
pub(crate) mod certificate;
pub(crate) mod constraints;
pub(crate) mod der;
pub(crate) mod extensions;
pub(crate) mod name;
pub(crate) mod pem;
pub(crate) mod public_key;
pub(crate) mod raw_hello;
pub(crate) mod revocation_list;
pub(crate) mod revocation_text;
mod time;
