//! A wrong wall clock. The server must be linked dynamically, because a preloaded library changes it.

use crate::Server;

/// Puts the clock of `server` ahead by `seconds`, from its next start on.
pub fn put_ahead(server: &mut Server, seconds: i64) {
    let library = super::compile("clock", &["-shared", "-fPIC"]);
    server.set_env("LD_PRELOAD", &library.to_string_lossy());
    server.set_env("CLOCK_AHEAD", &seconds.to_string());
}
