//! Path validation compared with Go's, on the chains that `interop/chaincheck` generates from fixed
//! seeds.

use std::process::Command;

use testkit::{interop, need};
use tls::inspect::{Authorities, Chain};

#[test]
fn accepts_exactly_the_chains_that_go_accepts() {
    let generator = need!(interop::build_go_binary("chaincheck"));
    let is_long = std::env::var_os("STELE_LONG").is_some();
    let count = if is_long { 20_000 } else { 2_000 };
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(generator)
        .arg(dir.path())
        .arg(count.to_string())
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let mut accepted = 0;
    for (seed, line) in String::from_utf8(output.stdout)
        .unwrap()
        .lines()
        .enumerate()
    {
        let path = |kind: &str| format!("{}/{seed}.{kind}", dir.path().display());
        let roots = Authorities::from_file(&path("roots")).unwrap();
        let chain = Chain::from_file(&path("chain")).unwrap();
        let (server, client) = line.split_once('\t').unwrap();
        for (ours, go) in [
            (chain.verify_server(&roots), server),
            (chain.verify_client(&roots), client),
        ] {
            assert_eq!(ours.is_ok(), go == "ok", "seed {seed}: {ours:?}, Go: {go}");
        }
        accepted += usize::from(server == "ok");
    }
    assert!(
        (count / 4..count * 3 / 4).contains(&accepted),
        "{accepted} of {count} chains are valid"
    );
}
