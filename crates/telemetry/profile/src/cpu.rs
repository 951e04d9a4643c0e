//! CPU profiles.

use std::sync::atomic::{AtomicBool, Ordering};

#[cfg(feature = "stacks")]
use crate::stacks::Recorder;
#[cfg(not(feature = "stacks"))]
use crate::stat::Recorder;

/// Whether a profile is being recorded. The profiling signal supports only one at a time.
static RUNNING: AtomicBool = AtomicBool::new(false);

/// A CPU profiling error.
#[derive(Debug, thiserror::Error)]
pub enum CpuError {
    /// Another profile is being recorded.
    #[error("cpu profiling already in use")]
    InUse,
    /// The profiler failed.
    #[error("{0}")]
    Failed(String),
}

/// A CPU profile that is being recorded. Dropping it discards the profile.
///
/// With the `stacks` feature it contains the stacks of all threads, and otherwise the CPU time per
/// thread.
pub struct Recording {
    recorder: Recorder,
    /// Declared last, so that it is dropped after the recorder.
    _guard: RecordingGuard,
}

/// Prevents other recordings until it is dropped.
struct RecordingGuard;

impl Drop for RecordingGuard {
    fn drop(&mut self) {
        RUNNING.store(false, Ordering::Release);
    }
}

impl Recording {
    /// Starts profiling the threads of this process.
    pub fn start() -> Result<Self, CpuError> {
        if RUNNING.swap(true, Ordering::AcqRel) {
            return Err(CpuError::InUse);
        }
        let guard = RecordingGuard;
        let recorder = Recorder::start().map_err(|error| CpuError::Failed(error.to_string()))?;
        Ok(Self {
            recorder,
            _guard: guard,
        })
    }

    /// Stops recording and returns the profile.
    pub fn finish(self) -> Result<Vec<u8>, CpuError> {
        let profile = self.recorder.finish();
        profile.map_err(|error| CpuError::Failed(error.to_string()))
    }
}

/// Profiles the process while `wait` blocks, and returns the profile. There is no overhead before
/// or after.
pub fn cpu(wait: impl FnOnce()) -> Result<Vec<u8>, CpuError> {
    let recording = Recording::start()?;
    wait();
    recording.finish()
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::time::{Duration, Instant};

    use prost::Message;

    use super::*;
    use crate::format::Profile;

    /// The name under which the busy thread appears in the profile.
    const EXPECTED_NAME: &str = if cfg!(feature = "stacks") {
        "a_busy_function"
    } else {
        "busy-thread"
    };

    #[inline(never)]
    fn a_busy_function(until: Instant) -> u64 {
        let mut sum = 0_u64;
        while Instant::now() < until {
            for number in 0..10_000_u64 {
                sum = std::hint::black_box(sum.wrapping_mul(31).wrapping_add(number));
            }
        }
        sum
    }

    #[test]
    fn a_busy_function_is_found_and_profiles_do_not_overlap() {
        let until = Instant::now() + Duration::from_secs(3);
        let busy = std::thread::Builder::new().name("busy-thread".into());
        let busy = busy.spawn(move || a_busy_function(until)).unwrap();
        let second = std::thread::spawn(|| {
            std::thread::sleep(Duration::from_millis(300));
            cpu(|| ())
        });
        let profile = cpu(|| std::thread::sleep(Duration::from_secs(2))).unwrap();
        assert!(matches!(second.join().unwrap(), Err(CpuError::InUse)));
        assert_ne!(busy.join().unwrap(), 1);
        let mut bytes = Vec::new();
        flate2::read::GzDecoder::new(&profile[..])
            .read_to_end(&mut bytes)
            .unwrap();
        let profile = Profile::decode(&bytes[..]).unwrap();
        assert_eq!(profile.strings[0], "");
        let found = |name: &String| name.contains(EXPECTED_NAME);
        assert!(profile.strings.iter().any(found), "{:?}", profile.strings);
        assert!(!profile.samples.is_empty());
    }
}
