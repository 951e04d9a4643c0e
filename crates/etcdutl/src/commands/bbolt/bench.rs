//! `etcdutl bbolt bench`.

use std::io::Write as _;
use std::path::PathBuf;

use cli::{Command, Failure, Flag, Invocation};

use crate::bolt::bench::{Bench, Measurement};
use crate::bolt::profiles::Profiles;

const BATCH_SIZE: Flag<u64> = Flag::uint("batch-size", 0, "keys per transaction; 0 means all");
const BLOCK_PROFILE: Flag<String> =
    Flag::text("blockprofile", "", "write a blocking profile to this file");
const COUNT: Flag<u64> = Flag::uint("count", 1000, "number of keys to write");
const CPU_PROFILE: Flag<String> = Flag::text("cpuprofile", "", "write a CPU profile to this file");
const FILL_PERCENT: Flag<String> = Flag::text(
    "fill-percent",
    "0.5",
    "target page fill ratio, from 0.1 to 1",
);
const GOBENCH: Flag<bool> = Flag::switch(
    "gobench-output",
    "print the result in Go's benchmark format",
);
const MMAP_SIZE: Flag<u64> = Flag::uint(
    "initial-mmap-size",
    0,
    "bytes of address space to map when the file is opened",
);
const KEY_SIZE: Flag<u64> = Flag::uint("key-size", 8, "key size in bytes, at least 4");
const MEMORY_PROFILE: Flag<String> =
    Flag::text("memprofile", "", "write a memory profile to this file");
const NO_SYNC: Flag<bool> = Flag::switch("no-sync", "skip fsync on commit");
const PAGE_SIZE: Flag<u64> = Flag::uint("page-size", 4096, "bytes per page of a new file");
const PATH: Flag<String> = Flag::text("path", "", "database file; a temporary file by default");
const PROFILE_MODE: Flag<String> = Flag::text(
    "profile-mode",
    "rw",
    "phases to profile: rw (both), w (write) or r (read)",
)
.values(&["rw", "w", "r"]);
const READ_MODE: Flag<String> =
    Flag::text("read-mode", "seq", "read order: seq or rnd").values(&["seq", "rnd"]);
const VALUE_SIZE: Flag<u64> = Flag::uint("value-size", 32, "value size in bytes");
const WORK: Flag<bool> = Flag::switch("work", "print the database path and keep the file");
const WRITE_MODE: Flag<String> = Flag::text(
    "write-mode",
    "seq",
    "write order: seq or rnd; seq-nest and rnd-nest use one nested bucket per transaction",
)
.values(&["seq", "rnd", "seq-nest", "rnd-nest"]);

pub(super) fn command() -> Command {
    Command::new("bench", "Measures write and read speed with generated keys")
        .flag(&BATCH_SIZE)
        .flag(&BLOCK_PROFILE)
        .flag(&COUNT)
        .flag(&CPU_PROFILE)
        .flag(&FILL_PERCENT)
        .flag(&GOBENCH)
        .flag(&MMAP_SIZE)
        .flag(&KEY_SIZE)
        .flag(&MEMORY_PROFILE)
        .flag(&NO_SYNC)
        .flag(&PAGE_SIZE)
        .flag(&PATH)
        .flag(&PROFILE_MODE)
        .flag(&READ_MODE)
        .flag(&VALUE_SIZE)
        .flag(&WORK)
        .flag(&WRITE_MODE)
        .run(run)
}

fn bench(call: &Invocation) -> Result<Bench, Failure> {
    let flags = &call.flags;
    let count = flags.get(&COUNT);
    let batch = match flags.get(&BATCH_SIZE) {
        0 => count,
        batch => batch,
    };
    if batch == 0 || !count.is_multiple_of(batch) {
        return Err(Failure::usage(
            "the number of iterations must be divisible by the batch size",
        ));
    }
    let write = flags.get(&WRITE_MODE);
    let read = flags.get(&READ_MODE);
    if !["seq", "rnd", "seq-nest", "rnd-nest"].contains(&write.as_str()) {
        return Err(Failure::usage(
            "the write mode should be one of seq, rnd, seq-nest, or rnd-nest",
        ));
    }
    if !["seq", "rnd"].contains(&read.as_str()) {
        return Err(Failure::usage(format!("invalid read mode: {read}")));
    }
    let key = flags.get(&KEY_SIZE) as usize;
    let value = flags.get(&VALUE_SIZE) as usize;
    if !(4..=::bbolt::MAX_KEY_LEN).contains(&key) || value > ::bbolt::MAX_VALUE_LEN {
        return Err(Failure::usage("key or value size is out of range"));
    }
    Ok(Bench {
        count,
        batch,
        key_bytes: key,
        value_bytes: value,
        random_writes: write.starts_with("rnd"),
        nested: write.ends_with("nest"),
        random_reads: read == "rnd",
    })
}

fn profiles(call: &Invocation) -> Result<Profiles, Failure> {
    let mode = call.flags.get(&PROFILE_MODE);
    if !["rw", "w", "r"].contains(&mode.as_str()) {
        return Err(Failure::usage(format!("invalid profile mode: {mode}")));
    }
    let file = |flag: &Flag<String>| {
        let path = call.flags.get(flag);
        (!path.is_empty()).then(|| PathBuf::from(path))
    };
    Ok(Profiles {
        writes: mode.contains('w'),
        reads: mode.contains('r'),
        cpu: file(&CPU_PROFILE),
        memory: file(&MEMORY_PROFILE),
        block: file(&BLOCK_PROFILE),
    })
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let bench = bench(call)?;
    let profiles = profiles(call)?;
    let fill = call.flags.get(&FILL_PERCENT);
    let options = ::bbolt::Options {
        no_sync: call.flags.get(&NO_SYNC),
        initial_mmap: call.flags.get(&MMAP_SIZE),
        page_size: call.flags.get(&PAGE_SIZE) as u32,
        fill_percent: fill
            .parse()
            .map_err(|_| Failure::usage(format!("{} is not a number", go_compat::quote(&fill))))?,
        ..::bbolt::Options::default()
    };
    let given = call.flags.get(&PATH);
    let path = if given.is_empty() {
        let name = format!("bolt-bench-{}", std::process::id());
        std::env::temp_dir().join(name)
    } else {
        PathBuf::from(&given)
    };
    let keep_file = call.flags.get(&WORK);
    if keep_file {
        writeln!(call.err, "work: {}", path.display())?;
    }
    let mut err = call.err.clone();
    let log = &mut |line: &str| Ok(writeln!(err, "{line}")?);
    let measured = bench.run(&path, options, &profiles, log);
    // Never remove a file that the user named.
    if !keep_file && given.is_empty() {
        std::fs::remove_file(&path)?;
    }
    let (written, read) = measured.map_err(Failure::error)?;
    if call.flags.get(&GOBENCH) {
        for (name, measurement) in [("Write", written), ("Read ", read)] {
            let count = measurement.count;
            let nanos = measurement.nanos();
            writeln!(call.out, "Benchmark{name}\t{count:>8}\t{nanos:>10} ns/op")?;
        }
        return Ok(());
    }
    for (name, measurement) in [("Write", written), ("Read", read)] {
        print(call, name, measurement)?;
    }
    Ok(writeln!(call.out)?)
}

fn print(call: &mut Invocation, name: &str, measurement: Measurement) -> Result<(), Failure> {
    let per_op = go_compat::format_nanos(measurement.nanos() as i64);
    let took = go_compat::GoDuration(measurement.elapsed);
    writeln!(
        call.out,
        "# {name}\t{}(ops)\t{took}\t({per_op}/op)\t({} op/sec)",
        measurement.count,
        measurement.rate()
    )?;
    Ok(())
}
