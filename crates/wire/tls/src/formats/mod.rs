//! Parsers for PEM files, DER, certificates and the ClientHello.

pub(crate) mod certificate;
pub(crate) mod der;
pub(crate) mod malformed;
pub(crate) mod pem;
pub(crate) mod raw_hello;
