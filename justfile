# The recipes for everyday work have no group, so that `just --list` shows them first.

# Everything to run before submitting a change.
verify: ci deny

# The quick tier of the tests; `just test --all` runs all of them.
test *args:
    scripts/test.sh {{args}}

# The checks of scripts, workflows and dependencies that CI runs.
lint:
    scripts/lint.sh

# Installs etcd, etcdctl and etcdutl from one build.
install *dir:
    scripts/install.sh {{dir}}

# Builds the manual into a searchable site in target/site, and checks its links.
site:
    scripts/site.sh

# What CI runs: tests, formatting, lints, documentation.
[group('checks')]
ci:
    bash .ci/run

# Installs the system tools that the tests need, with apt.
[group('checks')]
ci-tools:
    bash .ci/install

# Licences, bans and sources of the dependency tree, and advisories, which need a network.
[group('checks')]
deny:
    "$(scripts/tool.sh linters)/bin/cargo-deny" --locked check --hide-inclusion-graph

# Checks that the Rust libraries break no program that was written against the last release.
[group('checks')]
semver *revision:
    scripts/semver.sh {{revision}}

# Runs etcd's and Kubernetes' own tests on Stele and on etcd, and rewrites docs/reference/evidence.md (an hour).
[group('evidence')]
conformance *args:
    cargo build --locked -p etcd --features failpoints
    cargo build --release --locked -p etcd -p etcdctl -p etcdutl
    python3 -B scripts/evidence/conformance.py --ours target/release --ours-failpoints target/debug/etcd {{args}}

# Measures the line coverage of the core, and rewrites docs/reference/evidence.md (an hour).
[group('evidence')]
coverage:
    python3 -B scripts/evidence/line_coverage.py

# Tests a random sample of mutants of the core, and rewrites docs/reference/evidence.md (an hour).
[group('evidence')]
mutants *args:
    python3 -B scripts/evidence/mutation.py {{args}}

# Runs the artifacts in dist/ in emulated guests, and rewrites docs/reference/evidence.md (an hour); needs root or sudo.
[group('evidence')]
machine-test *args:
    scripts/evidence/machine/prepare.sh
    $([ "$(id -u)" = 0 ] || echo sudo) python3 -B scripts/evidence/machine_test.py {{args}}

# The long modes of the tests (hours).
[group('long tests')]
long:
    STELE_LONG=1 cargo test --workspace

# Simulated clusters: runs new seeds until one fails, then shrinks it; `just sim 600` stops after ten minutes.
[group('long tests')]
sim *args:
    cargo run --release -p sim -- {{args}}

# Searches for conditions in which Stele does worse than etcd: `just twin [SECONDS] [SEED]` (docs/internals/testing.md).
[group('long tests')]
twin *args:
    cargo build --release -p etcd
    cargo run --profile twin-runner -p bench -- twin {{args}}

# Runs the scenarios of a file, such as a finding of `just twin`.
[group('long tests')]
twin-replay file *args:
    cargo build --release -p etcd
    cargo run --profile twin-runner -p bench -- twin-replay {{quote(file)}} {{args}}

# The other fault tests, with and without the shortcuts between threads (ARCHITECTURE.md).
[group('long tests')]
faults:
    for on in true false; do ETCD_THREAD_SHORTCUTS=$on cargo test --test e2e faults:: || exit 1; done

# Panics and errors at every failpoint, on a server built with failpoints (docs/internals/testing.md).
[group('long tests')]
failpoints:
    for on in true false; do ETCD_THREAD_SHORTCUTS=$on cargo test --test e2e faults::failpoints -- --ignored --nocapture --test-threads=1 || exit 1; done

# Failpoints and all other faults under load, repeatedly (hours).
[group('long tests')]
soak:
    STELE_LONG=1 cargo test --test e2e -- faults::disruptions faults::checked_load faults::sigkill --nocapture --test-threads=1
    STELE_LONG=1 cargo test --test e2e faults::failpoints -- --ignored --nocapture --test-threads=1

# Three members with every extension, under load and faults (an hour); STELE_ETCD selects a release binary.
[group('long tests')]
soak-extensions seconds="3600":
    STELE_SOAK_SECONDS={{seconds}} cargo test --test e2e release::soak -- --ignored --nocapture

# A rolling upgrade under load from the earlier Stele release whose binaries are in a directory.
[group('long tests')]
upgrade-test dir:
    STELE_EARLIER_RELEASE={{quote(dir)}} cargo test --test e2e release::upgrade -- --ignored --nocapture

# Third-party clients, with and without TLS: needs Go, Python, Node, Java, Maven, curl and nghttp.
[group('long tests')]
clients:
    CI=true STELE_CLIENTS=1 cargo test --test e2e -- --include-ignored python_etcd3 python_etcd3gw node_etcd3 java_jetcd rust_etcd_client go_clients http_tools patroni

# Fuzzes every parser of untrusted input (docs/internals/testing.md); installs cargo-fuzz when missing.
[group('long tests')]
fuzz seconds="300" targets="bbolt wal snap peer http2 v2store gateway headers tokens entries config objects auth_file prefix_limits certificates tls_files backups markers host_files peer_routes":
    command -v cargo-fuzz >/dev/null || cargo install --locked cargo-fuzz
    for target in {{targets}}; do mkdir -p fuzz/corpus/$target fuzz/seeds/$target && LSAN_OPTIONS=suppressions=fuzz/leaks.supp RUSTC_BOOTSTRAP=1 cargo fuzz run --features libfuzzer -O -a $target fuzz/corpus/$target fuzz/seeds/$target -- -max_total_time={{seconds}} || exit 1; done

# The storage tests for arm64.
[group('long tests')]
test-arm64 *args:
    packaging/cargo.sh arm64 test --locked --no-fail-fast -p stele-bbolt -p stele-wal -p stele-backend -p stele-mvcc {{args}}

# Side-by-side measurement with real etcd; see docs/reference/performance.md.
[group('performance')]
bench *args:
    cargo build --release -p etcd -p etcdctl -p etcdutl -p bench
    cargo run --release -p bench -- {{args}}

# Times every command and call beside etcd, and prints the worst first (hours); see crates/dev/bench/README.md.
[group('performance')]
[positional-arguments]
bench-wide *args:
    cargo build --release -p etcd -p etcdctl -p etcdutl -p bench
    target/release/bench wide "$@"

# Measures the figures of the README and docs/reference/performance.md, and rewrites them (three hours).
[group('performance')]
figures *args:
    packaging/cargo.sh amd64 build --release --locked -p etcd -p etcdctl -p etcdutl -p manual
    cargo run --release -p bench -- figures --ours target/cross/amd64/x86_64-unknown-linux-gnu/release/etcd {{args}}

# Records the profile that the amd64 packages are optimized with (15 minutes).
[group('performance')]
profile:
    packaging/pgo/record.sh

# Writes man pages and completions to a directory, and updates the generated tables in docs/.
[group('release')]
manual dir:
    cargo run --quiet -p manual -- {{dir}}

# Builds the archives, Debian packages and container image into dist/; `--arch amd64` builds only that architecture.
[group('release')]
package *args:
    bash packaging/build.sh {{args}}

# Runs clusters from each artifact in dist/, with arm64 under emulation; needs root or sudo.
[group('release')]
package-test:
    for tools in containers qemu; do scripts/tool.sh $tools >/dev/null || exit 1; done
    $([ "$(id -u)" = 0 ] || echo sudo) python3 -B packaging/check.py dist

# Packs and builds the libraries as a registry would get them, and publishes nothing.
[group('release')]
package-crates *args:
    cargo package --locked -p stele -p 'stele-*' {{args}}

# Checks that the checkout is a tag that can be released (CONTRIBUTING.md).
[group('release')]
release-check:
    packaging/release.sh check

# Attaches dist/ to a draft release on GitHub.
[group('release')]
release-draft:
    packaging/release.sh draft

# Pushes the image in dist/ to the repository of packaging/settings.sh, with all its tags.
[group('release')]
release-image:
    packaging/release.sh image
