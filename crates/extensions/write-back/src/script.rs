//! The writes as a shell script of `etcdctl` commands.

use std::io::{self, Write};

use go_compat::quote_bytes;

use crate::GuardedPut;

/// The comment above the script for a namespace.
pub const NAMESPACE_ADVICE: &str =
    "# Stop the controller manager and this namespace's operators before you run this script.";

/// `member list` has a time limit, which `txn` lacks, and needs no permission for any key.
///
/// The functions read the output of a transaction. `written` returns 2 if its condition has failed.
/// In `compared`, `FAILURE` is followed by the key if that exists. `tr` replaces the bytes that a
/// shell variable cannot hold.
const PREAMBLE: &str = r#"unset ETCDCTL_WRITE_OUT
etcdctl member list </dev/null >/dev/null || {
  echo 'Nothing written: check the cluster and the ETCDCTL_* variables' >&2
  exit 1
}
failed=0
not_written() { echo FAILURE; printf 'Not written: %s\n' "$1" >&2; return 1; }
written() {
  case $(cat) in
    SUCCESS*) echo SUCCESS ;;
    FAILURE*) return 2 ;;
    *) not_written "$1" ;;
  esac
}
compared() {
  case $(LC_ALL=C tr -c 'A-Z\n' '[x*]') in
    SUCCESS*) echo SUCCESS; printf 'Already restored: %s\n' "$1" >&2 ;;
    FAILURE?*) echo FAILURE; printf 'Not overwritten: %s\n' "$1" >&2 ;;
    *) not_written "$1" ;;
  esac
}
"#;

/// Prints a script that names each key that it did not write. It fails if a request fails or a key
/// stays missing, but not if a key was written since, as by its own first run. It writes no object
/// unless `namespace_key` exists, because nothing would ever delete that object.
pub fn print<'a>(
    out: &mut impl Write,
    puts: impl Iterator<Item = GuardedPut<'a>>,
    namespace_key: Option<&[u8]>,
) -> io::Result<()> {
    out.write_all(PREAMBLE.as_bytes())?;
    for put in puts {
        let condition = namespace_key
            .filter(|key| **key != *put.before.key)
            .map(|key| format!("mod({}) > \"0\"\n", quote_bytes(key)));
        print_command(out, put, &condition.unwrap_or_default())?;
    }
    writeln!(out, "test $failed = 0")
}

/// Prints the command that restores a key, unless it has changed again since the second moment. In
/// that case, a second transaction compares the value. One request with both would halve the size
/// of the values that fit.
///
/// A transaction is read from standard input with Go's escapes, so it can carry any bytes. The
/// shell expands nothing in it, and no line of it can equal the delimiter.
fn print_command(out: &mut impl Write, put: GuardedPut<'_>, condition: &str) -> io::Result<()> {
    let before = put.before;
    let key = quote_bytes(&before.key);
    let value = quote_bytes(&before.value);
    let name = key.replace('\'', r"'\''");
    // `etcdctl` rejects the two's complement that `{:x}` prints for a negative ID.
    let sign = if before.lease < 0 { "-" } else { "" };
    let id = before.lease.unsigned_abs();
    let lease = (id != 0).then(|| format!("--lease={sign}{id:x} "));
    writeln!(
        out,
        "etcdctl txn <<'END' | written '{name}' || {{ test $? = 2 && etcdctl txn <<'END' | compared '{name}'; }} || failed=1"
    )?;
    writeln!(
        out,
        "mod({key}) = \"{}\"\n{condition}\nput {}-- {key} {value}\n\n\nEND",
        put.revision_after,
        lease.unwrap_or_default()
    )?;
    writeln!(
        out,
        "value({key}) = {value}\n{condition}\n\nget --keys-only -- {key}\n\nEND"
    )
}
