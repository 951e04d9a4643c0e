# Everything to run before submitting a change.
verify: ci deny

# The tests that need neither Go nor a network, except the slowest.
test *args:
    scripts/test.sh --quick {{args}}

# What CI runs: tests, formatting, lints, documentation.
ci:
    bash .ci/run

# Licences, advisories and bans of the dependency tree (installs cargo-deny when missing).
deny:
    command -v cargo-deny >/dev/null || cargo install --locked cargo-deny
    cargo deny check licenses bans sources
    cargo deny check advisories

# Side-by-side measurement with real etcd; see docs/reference/performance.md.
bench *args:
    cargo build --release -p etcd -p etcdctl -p etcdutl -p bench
    cargo run --release -p bench -- {{args}}

# Writes man pages and completions to a directory, and updates the generated tables in docs/.
manual dir:
    cargo run --quiet -p manual -- {{dir}}

# The long modes of the tests (hours).
long:
    STELE_LONG=1 cargo test --workspace

# Panics and errors at every failpoint, on a server built with failpoints (docs/internals/testing.md).
failpoints:
    for on in true false; do ETCD_THREAD_SHORTCUTS=$on cargo test --test e2e faults::failpoints -- --ignored --nocapture --test-threads=1 || exit 1; done

# The other fault tests, with and without the shortcuts between threads (ARCHITECTURE.md).
faults:
    for on in true false; do ETCD_THREAD_SHORTCUTS=$on cargo test --test e2e faults:: || exit 1; done

# Failpoints and all other faults under load, repeatedly (hours).
soak:
    STELE_LONG=1 cargo test --test e2e -- faults::disruptions faults::checked_load faults::sigkill --nocapture --test-threads=1
    STELE_LONG=1 cargo test --test e2e faults::failpoints -- --ignored --nocapture --test-threads=1

# Simulated clusters: runs new seeds until one fails, then shrinks it; `just sim 600` stops after ten minutes.
sim *args:
    cargo run --release -p sim -- {{args}}

# Third-party clients, with and without TLS: needs Go, Python, Node, Java, Maven, curl and nghttp.
clients:
    CI=true STELE_CLIENTS=1 cargo test --test e2e -- --include-ignored python_etcd3 node_etcd3 java_jetcd rust_etcd_client go_clients http_tools patroni

# Fuzzes every parser of untrusted input (docs/internals/testing.md); installs cargo-fuzz when missing.
fuzz seconds="300" targets="bbolt wal snap peer http2 v2store gateway headers tokens entries config":
    command -v cargo-fuzz >/dev/null || cargo install --locked cargo-fuzz
    cp Cargo.lock fuzz/Cargo.lock
    for target in {{targets}}; do mkdir -p fuzz/corpus/$target fuzz/seeds/$target && RUSTC_BOOTSTRAP=1 cargo fuzz run -O -a $target fuzz/corpus/$target fuzz/seeds/$target -- -max_total_time={{seconds}} || exit 1; done

# Builds a Debian package, static binaries and a container image context into dist/.
package *args:
    bash packaging/build.sh {{args}}
