//! Allowlist of common names or host names for verified clients and servers.

use crate::files::TlsFiles;
use crate::verify::hosts::SubjectAltNames;

/// The restriction from `--*-cert-allowed-cn` or `--*-cert-allowed-hostname`.
#[derive(Clone, Debug)]
pub(crate) enum Allowlist {
    Any,
    CommonNames(Vec<String>),
    Hosts(Vec<String>),
}

impl Allowlist {
    pub(crate) fn new(files: &TlsFiles) -> Self {
        if !files.allowed_cn.is_empty() {
            Self::CommonNames(files.allowed_cn.clone())
        } else if !files.allowed_hostname.is_empty() {
            Self::Hosts(files.allowed_hostname.clone())
        } else {
            Self::Any
        }
    }

    pub(crate) fn is_restricted(&self) -> bool {
        !matches!(self, Self::Any)
    }

    pub(crate) fn permits(&self, common_name: &str, names: &SubjectAltNames) -> bool {
        match self {
            Self::Any => true,
            Self::CommonNames(list) => list.iter().any(|name| name == common_name),
            Self::Hosts(list) => list.iter().any(|host| names.check_host(host).is_ok()),
        }
    }
}
