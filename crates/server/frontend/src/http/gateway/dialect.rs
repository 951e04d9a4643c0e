//! Dialects of the JSON API: the prefixes and error formats of etcd's older releases.

use super::errors::ErrorStyle;
use super::{ALPHA_PREFIX, BETA_PREFIX};

/// Selects what the gateway serves for clients of older releases.
#[derive(Clone, Copy, Debug)]
pub struct Dialect {
    /// The minor number of the release that the member reports. Clients choose their prefix and
    /// their error format by it.
    pub minor_release: u32,
    /// `--legacy-gateway-prefixes`.
    pub legacy_prefixes: bool,
}

impl Dialect {
    /// Returns whether `/v3alpha/` is served.
    pub(super) fn has_alpha_prefix(self) -> bool {
        self.legacy_prefixes || self.minor_release <= 3
    }

    /// Returns whether a client certificate with a common name is rejected, instead of only being
    /// ignored.
    pub(super) fn rejects_common_names(self) -> bool {
        self.minor_release >= 4
    }

    /// Returns the error format for a request to `path`, before its prefix was rewritten.
    pub(super) fn error_style(self, path: &str) -> ErrorStyle {
        let has_old_prefix = path.starts_with(BETA_PREFIX) || path.starts_with(ALPHA_PREFIX);
        match self.minor_release {
            ..=3 => ErrorStyle::Oldest,
            4 | 5 => ErrorStyle::Legacy,
            _ if self.legacy_prefixes && has_old_prefix => ErrorStyle::Legacy,
            _ => ErrorStyle::Current,
        }
    }
}
