//! Short, deterministic runs of the fuzz targets for files (docs/internals/testing.md).

#[path = "../bodies/auth_file.rs"]
mod auth_file;
#[path = "../bodies/backups.rs"]
mod backups;
#[path = "../bodies/certificates.rs"]
mod certificates;
#[path = "../bodies/files.rs"]
mod files;
#[path = "../bodies/host_files.rs"]
mod host_files;
#[path = "../bodies/markers.rs"]
mod markers;
#[path = "../mutate.rs"]
mod mutate;
#[path = "../bodies/prefix_limits.rs"]
mod prefix_limits;
#[path = "../bodies/tls_files.rs"]
mod tls_files;

/// The seed `valid` must be accepted, or the mutations would exercise only the first check.
macro_rules! survives_mutated_seeds {
    ($target:ident, $rounds:literal) => {
        #[test]
        fn $target() {
            let valid = include_bytes!(concat!("../seeds/", stringify!($target), "/valid"));
            assert!($target::run(valid));
            mutate::play(stringify!($target), $rounds, |input| {
                $target::run(input);
            });
        }
    };
}

survives_mutated_seeds!(auth_file, 1000);
survives_mutated_seeds!(prefix_limits, 1000);
survives_mutated_seeds!(certificates, 500);
survives_mutated_seeds!(tls_files, 100);
survives_mutated_seeds!(backups, 300);
survives_mutated_seeds!(markers, 500);
survives_mutated_seeds!(host_files, 500);
