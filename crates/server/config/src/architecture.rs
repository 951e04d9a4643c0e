//! CPU architecture check.

use logging::{Level, Record};

use crate::help::go_arch;

/// The architectures that etcd supports.
const SUPPORTED: [&str; 4] = ["amd64", "arm64", "ppc64le", "s390x"];
const VARIABLE: &str = "ETCD_UNSUPPORTED_ARCH";

/// Checks the CPU architecture. One that etcd does not support is accepted only if
/// `ETCD_UNSUPPORTED_ARCH` names it. The caller must log any returned record, and exit with code 1
/// on `Err`.
pub fn check_architecture(variables: &[(String, String)]) -> Result<Option<Record>, Record> {
    check(go_arch(), variables)
}

fn check(arch: &str, variables: &[(String, String)]) -> Result<Option<Record>, Record> {
    if SUPPORTED.contains(&arch) {
        return Ok(None);
    }
    let record = |level, text: &'static str| Record::new(level, text).field("arch", arch);
    if variables
        .iter()
        .any(|(name, value)| name == VARIABLE && value == arch)
    {
        return Ok(Some(record(
            Level::Info,
            "running etcd on unsupported architecture since ETCD_UNSUPPORTED_ARCH is set",
        )));
    }
    Err(record(
        Level::Error,
        "Refusing to run etcd on unsupported architecture since ETCD_UNSUPPORTED_ARCH is not set",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_architecture_requires_variable() {
        let named = [(VARIABLE.to_owned(), "riscv64".to_owned())];
        assert_eq!(check("amd64", &[]), Ok(None));
        assert!(matches!(check("riscv64", &named), Ok(Some(_))));
        let rejection = check("arm", &named).unwrap_err();
        assert_eq!(rejection.level(), Level::Error);
        assert!(check("riscv64", &[]).is_err());
    }
}
