//! Fuzz body for certificate chains. The parts of the input are certificates in DER format: the
//! leaf first, and the trusted CA last.

use tls::inspect::{Authorities, Chain};

use crate::files::{pem, split, write};

/// Returns whether the chain is valid. It must never be valid without a CA.
pub fn run(input: &[u8]) -> bool {
    let dir = tempfile::tempdir().unwrap();
    let parts = split(input).into_iter();
    let blocks: Vec<String> = parts.map(|der| pem("CERTIFICATE", der)).collect();
    let path = write(dir.path(), "chain", blocks.concat());
    let _ = tls::common_name(&path);
    let Ok(chain) = Chain::from_file(&path) else {
        return false;
    };
    let _ = (chain.is_automatic(), chain.check_key());
    for host in ["a.example.com", "127.0.0.1", "::1"] {
        let _ = chain.check_host(host);
    }
    assert!(chain.verify_client(&Authorities::default()).is_err());
    let Ok(ca) = Authorities::from_file(&write(dir.path(), "ca", blocks.last().unwrap())) else {
        return false;
    };
    let results = [chain.verify_server(&ca), chain.verify_client(&ca)];
    results.iter().all(Result::is_ok)
}
