//! Decides whether a member's resource usage keeps growing during the soak.
//!
//! Each process is judged alone, because a restart frees what has leaked. Its samples after the
//! warm-up are divided into three *windows*, and a window's *floor* is its lowest sample. A resource
//! keeps growing if its floor rises by more than a tolerance, twice in a row. Peaks, the sawtooth of
//! compactions and a single step therefore pass.

const MIB: u64 = 1 << 20;
/// Rounds in which a process fills its bounded buffers, such as the watch event log.
const WARM_UP_ROUNDS: usize = 30;
/// Rounds in the shortest window. Two windows must contain a trough of the slowest sawtooth.
const MIN_WINDOW_ROUNDS: usize = 15;
const _: () = assert!(2 * MIN_WINDOW_ROUNDS >= super::soak::ROUNDS_PER_ALARM);
/// Rounds that a process must run to be judged.
pub(super) const MIN_ROUNDS: usize = WARM_UP_ROUNDS + 3 * MIN_WINDOW_ROUNDS;

/// A member's resource usage after a round.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub pid: u32,
    pub heap_bytes: u64,
    pub descriptors: u64,
    /// The disk space that the database file occupies.
    pub file_bytes: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// No process has run for [`MIN_ROUNDS`].
    TooShort,
    Steady,
    /// Has a description of each resource that keeps growing.
    Growing(Vec<String>),
}

/// Judges the samples of all members, each in the order of the rounds.
pub(super) fn judge(members: &[Vec<Usage>]) -> Verdict {
    let mut is_judged = false;
    let mut findings = Vec::new();
    for (member, samples) in members.iter().enumerate() {
        let processes = samples.chunk_by(|first, second| first.pid == second.pid);
        for process in processes.filter(|process| process.len() >= MIN_ROUNDS) {
            is_judged = true;
            let warm = &process[WARM_UP_ROUNDS..];
            let resources = [
                ("heap", floors(warm, |it| it.heap_bytes), 2 * MIB),
                ("descriptors", floors(warm, |it| it.descriptors), 3),
                ("database file", floors(warm, |it| it.file_bytes), MIB),
            ];
            for (name, [first, second, third], tolerance) in resources {
                if second > first + tolerance && third > second + tolerance {
                    findings.push(format!(
                        "{name} of member {member}: {first}, then {second}, then {third}"
                    ));
                }
            }
        }
    }
    match (is_judged, findings.is_empty()) {
        (false, _) => Verdict::TooShort,
        (true, true) => Verdict::Steady,
        (true, false) => Verdict::Growing(findings),
    }
}

/// Returns the lowest value in each third of `samples`.
fn floors(samples: &[Usage], value: impl Fn(&Usage) -> u64) -> [u64; 3] {
    [0, 1, 2].map(|third| {
        let window = &samples[third * samples.len() / 3..(third + 1) * samples.len() / 3];
        window.iter().map(&value).min().unwrap_or(0)
    })
}

/// About as many rounds as fit into an hour.
const HOUR: u64 = 120;

/// Judges one member that has the same `value` for all resources, in MiB or as a count.
fn judge_curve(rounds: u64, pid: impl Fn(u64) -> u64, value: impl Fn(u64) -> u64) -> Verdict {
    let sample = |round| Usage {
        pid: pid(round) as u32,
        heap_bytes: value(round) * MIB,
        descriptors: value(round),
        file_bytes: value(round) * MIB,
    };
    judge(&[(0..rounds).map(sample).collect()])
}

#[test]
fn leak_of_any_one_resource_is_named() {
    let judge_leak = |heap: u64, descriptors: u64, file: u64| {
        let sample = |round: u64| Usage {
            pid: 1,
            heap_bytes: round * heap,
            descriptors: round * descriptors,
            file_bytes: round * file,
        };
        let steady = vec![Usage::default(); HOUR as usize];
        judge(&[steady, (0..HOUR).map(sample).collect()])
    };
    let growing = |text: &str| Verdict::Growing(vec![text.to_owned()]);
    assert_eq!(
        judge_leak(100_000, 0, 0),
        growing("heap of member 1: 3000000, then 6000000, then 9000000")
    );
    assert_eq!(
        judge_leak(0, 1, 0),
        growing("descriptors of member 1: 30, then 60, then 90")
    );
    assert_eq!(
        judge_leak(0, 0, 50_000),
        growing("database file of member 1: 1500000, then 3000000, then 4500000")
    );
}

#[test]
fn warm_up_single_step_and_slight_drift_are_steady() {
    let curves: [fn(u64) -> u64; 3] = [
        |round| round.min(WARM_UP_ROUNDS as u64),
        |round| if round < 60 { 30 } else { 90 },
        |round| 30 + round / 60,
    ];
    for curve in curves {
        assert_eq!(judge_curve(HOUR, |_| 1, curve), Verdict::Steady);
    }
}

#[test]
fn sawtooth_neither_counts_as_a_leak_nor_hides_one() {
    let period = super::soak::ROUNDS_PER_ALARM as u64;
    for rounds in MIN_ROUNDS as u64..=HOUR {
        for phase in 0..period {
            let tooth = |round: u64| (round + phase) % period * 10;
            assert_eq!(judge_curve(rounds, |_| 1, tooth), Verdict::Steady);
        }
    }
    for phase in 0..period {
        let leaking = |round: u64| (round + phase) % period * 10 + round;
        let verdict = judge_curve(HOUR, |_| 1, leaking);
        assert!(matches!(verdict, Verdict::Growing(_)), "phase {phase}");
    }
}

#[test]
fn restart_neither_counts_as_a_leak_nor_hides_one() {
    let pid = |round: u64| round / HOUR;
    let higher_after_restart = |round: u64| 30 + 20 * (round / HOUR);
    assert_eq!(
        judge_curve(3 * HOUR, pid, higher_after_restart),
        Verdict::Steady
    );
    let verdict = judge_curve(3 * HOUR, pid, |round| round % HOUR);
    assert!(matches!(verdict, Verdict::Growing(_)), "{verdict:?}");
}

#[test]
fn short_processes_are_not_called_steady() {
    let too_few = MIN_ROUNDS as u64 - 1;
    assert_eq!(judge_curve(too_few, |_| 1, |_| 30), Verdict::TooShort);
    assert_eq!(judge_curve(HOUR, |it| it / 3, |_| 30), Verdict::TooShort);
}
