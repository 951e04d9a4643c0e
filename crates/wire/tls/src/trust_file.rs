//! Trusted CA files.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use crate::formats::certificate::earliest_expiry;
use crate::formats::pem::{self, Certificates};
use crate::observer::{Material, Observer};
use crate::verify::trust::TrustStore;
use crate::watched::Watched;
use crate::{Error, portability};

/// Watches a CA bundle, and loads it immediately so that errors are reported early. `read` extracts
/// the certificates from the file.
///
/// A bundle without a usable CA is accepted at startup with a warning. On reload it is rejected,
/// because it would lock out every client.
pub(crate) fn watch_trust(
    path: &str,
    read: fn(&str, &[u8]) -> Result<Certificates, Error>,
    observer: &Arc<dyn Observer>,
) -> Result<Watched<TrustStore>, Error> {
    let first = AtomicBool::new(true);
    let file = path.to_owned();
    let watched = Watched::new(Material::TrustedCa, &[path], observer, move |bytes| {
        if !first.load(Ordering::Relaxed) && ends_inside_a_block(&pem::text(&file, &bytes[0])?) {
            return Err(Error::Malformed("it ends inside a PEM block".to_owned()));
        }
        let trust = TrustStore::new(read(&file, &bytes[0])?, now())?;
        portability::warn_about_file(&file, trust.certificates());
        if trust.has_no_anchors() {
            let text = "no authority in it can sign certificates, or all have expired";
            if !first.load(Ordering::Relaxed) {
                return Err(Error::Malformed(text.to_owned()));
            }
            tracing::warn!(path = %file, reason = text, "the trusted CA file vouches for nobody");
        }
        first.store(false, Ordering::Relaxed);
        let expiry = earliest_expiry(trust.certificates());
        Ok((trust, expiry))
    });
    watched.get()?;
    Ok(watched)
}

/// Returns whether a bundle was cut short. The parser would skip the partial certificate.
fn ends_inside_a_block(text: &str) -> bool {
    text.rfind("-----BEGIN") > text.rfind("-----END")
}

/// Returns the current Unix time in seconds.
pub(crate) fn now() -> i64 {
    SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .map_or(0, |since| since.as_secs() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundle_that_is_cut_inside_its_last_certificate_is_incomplete() {
        let bundle = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n".repeat(2);
        assert!(!ends_inside_a_block(&bundle));
        assert!(ends_inside_a_block(&bundle[..bundle.len() - 28]));
    }
}
