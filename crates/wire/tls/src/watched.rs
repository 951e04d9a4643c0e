//! Reloading of TLS files, which are checked for changes on every use.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use primitives::Mutex;

use crate::Error;
use crate::checker::{Check, Checker};
use crate::observer::{Material, Observer};

/// Maximum file size, far above that of any real certificate file.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// For this long after a file's last change, a further change may leave its metadata
/// identical, because file system timestamps have millisecond granularity or worse. The content is
/// compared instead.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Maximum number of attempts to read files that change while they are being read.
const MAX_READ_ATTEMPTS: usize = 3;

/// The parsed content of some files, and its expiry as a Unix timestamp.
pub(crate) type Parsed<T> = (T, Option<i64>);
type Parse<T> = Box<dyn Fn(&[Vec<u8>]) -> Result<Parsed<T>, Error> + Send + Sync>;

/// The metadata that identifies a version of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    device: u64,
    inode: u64,
    /// A new file can get the inode of the one that it replaces.
    created: Option<SystemTime>,
    len: u64,
    modified: (i64, i64),
    /// Unlike the modification time, `cp -p` and `rsync` cannot preserve this.
    changed: (i64, i64),
}

impl Stamp {
    fn of(path: &str) -> Option<Self> {
        let meta = fs::metadata(path).ok()?;
        Some(Self {
            device: meta.dev(),
            inode: meta.ino(),
            created: meta.created().ok(),
            len: meta.len(),
            modified: (meta.mtime(), meta.mtime_nsec()),
            changed: (meta.ctime(), meta.ctime_nsec()),
        })
    }

    fn is_same_file(self, other: Self) -> bool {
        (self.device, self.inode, self.created) == (other.device, other.inode, other.created)
    }

    fn is_settled(self, now: SystemTime) -> bool {
        let changed = Duration::from_secs(self.modified.0.max(self.changed.0).max(0) as u64);
        now.duration_since(SystemTime::UNIX_EPOCH)
            .is_ok_and(|now| now > changed + SETTLE_TIME)
    }
}

/// A set of files and their parsed content. Valid changes replace the content. Invalid ones are
/// logged once, and the previous content stays in use. A revocation list is the exception: the
/// previous one would admit the certificates that the change was meant to revoke.
pub(crate) struct Watched<T> {
    files: Arc<Files<T>>,
    checker: Checker,
}

struct Files<T> {
    material: Material,
    paths: Vec<String>,
    parse: Parse<T>,
    observer: Arc<dyn Observer>,
    /// Locked during file access, which can hang.
    state: Mutex<State<T>>,
    /// The result of the last check.
    latest: Mutex<Option<Result<Arc<T>, Error>>>,
}

struct State<T> {
    stamps: Vec<Option<Stamp>>,
    settled: bool,
    bytes: Vec<Vec<u8>>,
    value: Option<Arc<T>>,
    error: Option<Error>,
    /// The error that was logged last. It is not logged again until the files have been valid.
    reported: Option<Error>,
    overlap: Option<Overlap<T>>,
}

/// The time after a CA bundle was overwritten in place, in which the previous CAs are trusted too.
/// A bundle that is half written is valid if it ends between two certificates.
struct Overlap<T> {
    since: Instant,
    previous: Vec<u8>,
    /// The content of the file alone, which is used once the overlap ends.
    current: Arc<T>,
}

impl<T> State<T> {
    /// The clock ends an overlap too, because a file with a timestamp in the future does not settle.
    fn end_overlap_if_due(&mut self, is_in_place: bool) {
        let is_complete = self.settled || !is_in_place;
        let is_due =
            |overlap: &mut Overlap<T>| is_complete || overlap.since.elapsed() > SETTLE_TIME;
        if let Some(overlap) = self.overlap.take_if(is_due) {
            self.value = Some(overlap.current);
        }
    }
}

impl<T: Send + Sync + 'static> Watched<T> {
    /// Creates the watcher. The files are first read by `get`.
    pub(crate) fn new(
        material: Material,
        paths: &[&str],
        observer: &Arc<dyn Observer>,
        parse: impl Fn(&[Vec<u8>]) -> Result<Parsed<T>, Error> + Send + Sync + 'static,
    ) -> Self {
        let files = Arc::new(Files {
            material,
            paths: paths.iter().map(|&path| path.to_owned()).collect(),
            parse: Box::new(parse),
            observer: Arc::clone(observer),
            state: Mutex::new(State {
                stamps: Vec::new(),
                settled: false,
                bytes: Vec::new(),
                value: None,
                error: None,
                reported: None,
                overlap: None,
            }),
            latest: Mutex::default(),
        });
        let checker = Checker::new(Arc::clone(&files) as _);
        Self { files, checker }
    }

    /// Returns the latest valid content. Fails with the current error if the files have never been
    /// valid, or are a revocation list. Blocks.
    pub(crate) fn get(&self) -> Result<Arc<T>, Error> {
        self.files.get()
    }

    /// Like [`Self::get`], but returns the previous result if the file system does not respond. Does
    /// not block once the files have been read.
    pub(crate) async fn latest(&self) -> Result<Arc<T>, Error> {
        self.checker.check().await;
        self.last_result()
    }

    /// Like [`Self::latest`], but waits for as long as the file system takes.
    #[cfg(feature = "server")]
    pub(crate) async fn current(&self) -> Result<Arc<T>, Error> {
        if let Some(mut overdue) = self.checker.check().await {
            let _ = overdue.changed().await;
        }
        self.last_result()
    }

    fn last_result(&self) -> Result<Arc<T>, Error> {
        let latest = self.files.latest.lock().clone();
        latest.unwrap_or_else(|| self.get())
    }
}

/// Returns [`Watched::latest`] of files that are optional.
pub(crate) async fn latest_of<T: Send + Sync + 'static>(
    watched: Option<&Watched<T>>,
) -> Result<Option<Arc<T>>, Error> {
    match watched {
        Some(watched) => watched.latest().await.map(Some),
        None => Ok(None),
    }
}

impl<T: Send + Sync + 'static> Check for Files<T> {
    fn check(&self) {
        let _ = self.get();
    }

    fn report_overdue(&self) {
        self.observer.failed(self.material);
        let consequence = self.consequence();
        tracing::warn!(
            kind = self.material.name(),
            files = ?log_list(&self.paths),
            "timed out checking TLS files for changes; {consequence}"
        );
    }
}

impl<T> Files<T> {
    fn fails_closed(&self) -> bool {
        self.material == Material::Crl
    }

    /// Describes the effect of files that cannot be used.
    fn consequence(&self) -> &'static str {
        if self.fails_closed() {
            "all certificates are refused until the revocation list is repaired"
        } else {
            "the previous ones stay in use"
        }
    }

    fn get(&self) -> Result<Arc<T>, Error> {
        let stamps = self.stamps();
        let mut state = self.state.lock();
        if !(state.settled && state.stamps == stamps) {
            self.refresh(&mut state);
        }
        let result = match (&state.value, &state.error) {
            (Some(_), Some(error)) if self.fails_closed() => Err(error.clone()),
            (Some(value), _) => Ok(Arc::clone(value)),
            (None, Some(error)) => Err(error.clone()),
            (None, None) => unreachable!("a refresh leaves a value or an error"),
        };
        *self.latest.lock() = Some(result.clone());
        result
    }

    fn stamps(&self) -> Vec<Option<Stamp>> {
        self.paths.iter().map(|path| Stamp::of(path)).collect()
    }

    /// Reads the files, and retries if they changed meanwhile, because a key pair may have been
    /// half replaced.
    fn refresh(&self, state: &mut State<T>) {
        for _ in 0..MAX_READ_ATTEMPTS {
            self.read(state);
            if state.error.is_none() || self.stamps() == state.stamps {
                break;
            }
        }
        match &state.error {
            Some(error) if state.value.is_some() && state.reported.as_ref() != Some(error) => {
                self.report(error);
                state.reported.clone_from(&state.error);
            }
            Some(_) => {}
            None => state.reported = None,
        }
    }

    /// Reads the files once. The metadata is captured first, so that a concurrent change is
    /// detected at the next check.
    fn read(&self, state: &mut State<T>) {
        let now = SystemTime::now();
        let before = std::mem::replace(&mut state.stamps, self.stamps());
        let is_in_place = matches!(
            (&before[..], &state.stamps[..]),
            ([Some(old)], [Some(new)]) if old.is_same_file(*new)
        );
        state.settled = state
            .stamps
            .iter()
            .flatten()
            .all(|stamp| stamp.is_settled(now));
        state.end_overlap_if_due(is_in_place);
        state.error = None;
        let bytes: Result<Vec<_>, _> = self.paths.iter().map(|path| self.read_file(path)).collect();
        if let Ok(bytes) = &bytes
            && state.value.is_some()
            && *bytes == state.bytes
        {
            return;
        }
        match bytes.and_then(|bytes| Ok(((self.parse)(&bytes)?, bytes))) {
            Ok(((value, expiry), bytes)) => {
                if state.value.is_some() {
                    tracing::info!(
                        kind = self.material.name(),
                        files = ?log_list(&self.paths),
                        "TLS files have changed; the new ones are in use"
                    );
                }
                self.observer.loaded(self.material, expiry);
                let value = Arc::new(value);
                let earlier = state.overlap.take();
                state.value = Some(Arc::clone(&value));
                if self.material == Material::TrustedCa && is_in_place && !state.settled {
                    self.keep_previous_cas(state, earlier, &bytes[0], value);
                }
                state.bytes = bytes;
            }
            // The cause may end without a change of the files, as a lack of descriptors does.
            Err(error) => {
                state.error = Some(error);
                state.settled = false;
            }
        }
    }

    fn read_file(&self, path: &str) -> Result<Vec<u8>, Error> {
        // Opening a pipe can block for good, and the repair of a list would then go unnoticed.
        if self.fails_closed() && fs::metadata(path).is_ok_and(|meta| meta.file_type().is_fifo()) {
            return Err(Error::Malformed(format!("read {path}: is a pipe")));
        }
        read(path)
    }

    /// Begins an [`Overlap`] with the content in `state.bytes`, or continues the `earlier` one.
    fn keep_previous_cas(
        &self,
        state: &mut State<T>,
        earlier: Option<Overlap<T>>,
        bundle: &[u8],
        current: Arc<T>,
    ) {
        let (since, previous) = earlier.map_or_else(
            || (Instant::now(), state.bytes.concat()),
            |overlap| (overlap.since, overlap.previous),
        );
        if !bundle.starts_with(&previous)
            && let Ok((both, _)) = (self.parse)(&[[&previous[..], bundle].join(&b'\n')])
        {
            state.value = Some(Arc::new(both));
            state.overlap = Some(Overlap {
                since,
                previous,
                current,
            });
        }
    }

    fn report(&self, error: &Error) {
        self.observer.failed(self.material);
        let consequence = self.consequence();
        tracing::error!(
            kind = self.material.name(),
            files = ?log_list(&self.paths),
            error = %error,
            "TLS files have changed and cannot be used; {consequence}"
        );
    }
}

/// Formats paths as a log field. The server's logger writes a JSON array, whereas a client's
/// application has its own subscriber.
fn log_list(paths: &[String]) -> impl std::fmt::Debug {
    #[cfg(feature = "server")]
    let paths = logging::Json(paths);
    paths
}

fn read(path: &str) -> Result<Vec<u8>, Error> {
    let file = File::open(path).map_err(|error| Error::file("open", path, &error))?;
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| Error::file("read", path, &error))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        let error = io::Error::from(io::ErrorKind::FileTooLarge);
        return Err(Error::file("read", path, &error));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[derive(Default)]
    struct Counts {
        loaded: AtomicUsize,
        failed: AtomicUsize,
    }

    impl Observer for Counts {
        fn loaded(&self, _: Material, _: Option<i64>) {
            self.loaded.fetch_add(1, Ordering::Relaxed);
        }

        fn failed(&self, _: Material) {
            self.failed.fetch_add(1, Ordering::Relaxed);
        }
    }

    impl Counts {
        fn get(&self) -> (usize, usize) {
            (
                self.loaded.load(Ordering::Relaxed),
                self.failed.load(Ordering::Relaxed),
            )
        }
    }

    fn text(bytes: &[Vec<u8>]) -> Result<Parsed<String>, Error> {
        let text = String::from_utf8_lossy(&bytes[0]).into_owned();
        if text.starts_with("bad") {
            return Err(Error::Malformed(text));
        }
        Ok((text, None))
    }

    fn setup(path: &str) -> (Arc<Counts>, Watched<String>) {
        let counts = Arc::new(Counts::default());
        let observer: Arc<dyn Observer> = Arc::clone(&counts) as _;
        let watched = Watched::new(Material::Certificate, &[path], &observer, text);
        (counts, watched)
    }

    fn put(path: &std::path::Path, text: &str) {
        std::fs::write(path, text).unwrap();
    }

    #[test]
    fn detects_change_with_identical_metadata() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let (counts, watched) = setup(path.to_str().unwrap());
        put(&path, "one");
        assert_eq!(*watched.get().unwrap(), "one");
        let stamp = std::fs::metadata(&path).unwrap().modified().unwrap();
        // Same length and, as on a file system with coarse timestamps, the same modification time.
        put(&path, "two");
        File::options()
            .write(true)
            .open(&path)
            .unwrap()
            .set_modified(stamp)
            .unwrap();
        assert_eq!(*watched.get().unwrap(), "two");
        assert_eq!(*watched.get().unwrap(), "two");
        assert_eq!(counts.get(), (2, 0));
    }

    fn wait_until_settled(path: &str) {
        while !Stamp::of(path).unwrap().is_settled(SystemTime::now()) {
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    #[test]
    fn copy_that_preserves_size_and_modification_time_is_detected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let (_, watched) = setup(path);
        for content in ["one", "two"] {
            put(file.path(), content);
            file.as_file().set_modified(SystemTime::UNIX_EPOCH).unwrap();
            wait_until_settled(path);
            assert_eq!(*watched.get().unwrap(), content);
            assert!(watched.files.state.lock().settled);
        }
    }

    #[test]
    fn cas_outlast_a_bundle_that_is_half_written_in_place_but_not_for_good() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let observer: Arc<dyn Observer> = Arc::new(Counts::default());
        let paths = [file.path().to_str().unwrap()];
        let watched = Watched::new(Material::TrustedCa, &paths, &observer, text);
        put(file.path(), "old");
        assert_eq!(*watched.get().unwrap(), "old");
        put(file.path(), "new");
        // The file does not settle, however slowly this test runs.
        let future = SystemTime::now() + Duration::from_mins(30);
        file.as_file().set_modified(future).unwrap();
        assert_eq!(*watched.get().unwrap(), "old\nnew");
        let started = Instant::now();
        while *watched.get().unwrap() != "new" {
            assert!(started.elapsed() < Duration::from_mins(1));
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    #[test]
    fn renamed_bundle_ends_an_overlap_and_begins_none() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca");
        let staged = dir.path().join("new");
        let observer: Arc<dyn Observer> = Arc::new(Counts::default());
        let paths = [path.to_str().unwrap()];
        let watched = Watched::new(Material::TrustedCa, &paths, &observer, text);
        let rename = |content: &str| {
            put(&staged, content);
            fs::rename(&staged, &path).unwrap();
        };
        rename("one");
        watched.get().unwrap();
        put(&path, "two");
        watched.get().unwrap();
        rename("two");
        assert_eq!(*watched.get().unwrap(), "two");
        let Some(created) = Stamp::of(paths[0]).unwrap().created else {
            return;
        };
        // The last of these files can have the inode of the one that was read.
        while Stamp::of(paths[0]).unwrap().created == Some(created) {
            rename("three");
            rename("three");
        }
        assert_eq!(*watched.get().unwrap(), "three");
    }

    #[test]
    fn failed_load_is_retried_although_the_file_is_unchanged() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let observer: Arc<dyn Observer> = Arc::new(Counts::default());
        let attempts = AtomicUsize::new(0);
        let watched = Watched::new(
            Material::Crl,
            &[path],
            &observer,
            move |bytes| match attempts.fetch_add(1, Ordering::Relaxed) {
                0 => Err(Error::Malformed("transient".to_owned())),
                _ => text(bytes),
            },
        );
        wait_until_settled(path);
        assert!(watched.get().is_err());
        assert!(watched.get().is_ok());
    }

    #[tokio::test]
    async fn a_revocation_list_is_not_used_while_its_check_hangs() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let counts = Arc::new(Counts::default());
        let observer: Arc<dyn Observer> = Arc::clone(&counts) as _;
        let reports = Arc::clone(&counts);
        let parse = move |bytes: &[Vec<u8>]| {
            while bytes[0] == b"new" && reports.get().1 == 0 {
                std::thread::sleep(Duration::from_millis(10));
            }
            text(bytes)
        };
        let paths = [file.path().to_str().unwrap()];
        let watched = Watched::new(Material::Crl, &paths, &observer, parse);
        put(file.path(), "old");
        assert_eq!(*watched.get().unwrap(), "old");
        put(file.path(), "new");
        assert_eq!(*watched.current().await.unwrap(), "new");
        assert_eq!(counts.get(), (2, 1), "the check was overdue");
    }

    #[test]
    fn bad_and_missing_files_leave_the_old_content_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let (counts, watched) = setup(path.to_str().unwrap());
        assert_eq!(
            watched.get().unwrap_err().to_string(),
            format!("open {}: no such file or directory", path.display())
        );
        put(&path, "bad");
        assert_eq!(watched.get().unwrap_err().to_string(), "bad");
        put(&path, "one");
        assert_eq!(*watched.get().unwrap(), "one");
        put(&path, "bad again");
        assert_eq!(*watched.get().unwrap(), "one");
        assert_eq!(*watched.get().unwrap(), "one");
        assert_eq!(counts.get(), (1, 1), "reported once");
        std::fs::remove_file(&path).unwrap();
        assert_eq!(*watched.get().unwrap(), "one");
        assert_eq!(counts.get(), (1, 2));
        put(&path, "one");
        assert_eq!(*watched.get().unwrap(), "one");
        put(&path, "three");
        assert_eq!(*watched.get().unwrap(), "three");
        assert_eq!(counts.get(), (2, 2));
    }
}
