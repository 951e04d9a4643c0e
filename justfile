# Everything a person runs before a change is offered.
verify: ci deny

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

# Manual pages and completions of `etcd`, `etcdctl` and `etcdutl` into a directory; the tables in docs/reference/configuration.md.
manual dir:
    cargo run --quiet -p manual -- {{dir}}

# The long modes of the tests (hours).
long:
    STELE_LONG=1 cargo test --workspace

# Panics at every failpoint and steps that fail, on a server built for that (docs/internals/testing.md).
failpoints:
    cargo test -p testkit --test failpoints -- --ignored --nocapture --test-threads=1

# The same and all other faults, under load, round after round (hours).
soak:
    STELE_LONG=1 cargo test -p testkit --test faults --test checked_load --test sigkill -- --nocapture --test-threads=1
    STELE_LONG=1 cargo test -p testkit --test failpoints -- --ignored --nocapture --test-threads=1

# Simulated clusters: new seeds until one fails, which is then made short; `just sim 600` stops after ten minutes.
sim *args:
    cargo run --release -p sim -- {{args}}

# Clients of other languages, with and without TLS: needs Go, Python, Node, Java, Maven, curl and nghttp.
clients:
    CI=true STELE_CLIENTS=1 cargo test -p testkit --test python_etcd3 --test node_etcd3 --test java_jetcd --test rust_etcd_client --test go_clients --test http_tools

# Hostile bytes for everything that reads files or frames of others (docs/internals/testing.md); installs cargo-fuzz when missing.
fuzz seconds="300" targets="bbolt wal snap peer http2 v2store gateway tokens entries config":
    command -v cargo-fuzz >/dev/null || cargo install --locked cargo-fuzz
    cp Cargo.lock fuzz/Cargo.lock
    for target in {{targets}}; do mkdir -p fuzz/corpus/$target fuzz/seeds/$target && RUSTC_BOOTSTRAP=1 cargo fuzz run -O -a $target fuzz/corpus/$target fuzz/seeds/$target -- -max_total_time={{seconds}} || exit 1; done

# What people install, into dist/: a Debian package, static programs, a folder for a container image.
package *args:
    bash packaging/build.sh {{args}}
