//! Operations of `etcdutl bbolt`, which work on any bbolt file regardless of its content.

pub mod bench;
pub mod inspect;
pub mod page;
pub mod profiles;
pub mod surgery;

use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use disk::{File, Fs, OpenOptions, WriteBehind};
use go_compat::{hex_bytes, is_printable, push_hex, push_quoted};
use sha2::{Digest as _, Sha256};

use crate::files::{self, Database};
use crate::{Error, Interrupt, Progress};

/// Buffer size for copying a file.
const COPY_CHUNK_BYTES: usize = 1 << 20;
/// Bytes of keys and values after which a compacting copy commits its transaction.
const MAX_TX_BYTES: usize = 16 << 20;

/// Returns the nested bucket at the path `names`.
pub fn bucket<'d>(database: &'d Database, names: &[String]) -> Result<bbolt::Bucket<'d>, Error> {
    let missing = || Error::Other("bucket not found".to_owned());
    let (first, rest) = names.split_first().ok_or_else(missing)?;
    let mut bucket = database.tx.bucket(first.as_bytes())?.ok_or_else(missing)?;
    for name in rest {
        bucket = bucket.bucket(name.as_bytes())?.ok_or_else(missing)?;
    }
    Ok(bucket)
}

/// Decodes hexadecimal, with Go's error messages.
pub fn unhex(text: &str) -> Result<Vec<u8>, Error> {
    let digit = |c: char| {
        c.to_digit(16).map(|digit| digit as u8).ok_or_else(|| {
            let code = c as u32;
            Error::Other(format!("encoding/hex: invalid byte: U+{code:04X} '{c}'"))
        })
    };
    let digits: Vec<u8> = text.chars().map(digit).collect::<Result<_, _>>()?;
    if digits.len() % 2 == 1 {
        return Err(Error::Other(
            "encoding/hex: odd length hex string".to_owned(),
        ));
    }
    Ok(digits
        .chunks(2)
        .map(|pair| pair[0] << 4 | pair[1])
        .collect())
}

/// Appends bytes as `--format` specifies, and a line break. Fails for an unknown format.
pub fn push_line(out: &mut Vec<u8>, bytes: &[u8], format: &str) -> Result<(), Error> {
    match format {
        "auto" if is_printable(bytes) => out.extend_from_slice(bytes),
        "auto" | "hex" => push_hex(out, bytes),
        "ascii-encoded" => push_quoted(out, bytes),
        "bytes" => out.extend_from_slice(bytes),
        "redacted" => {
            write!(out, "<redacted len:{} sha256:", bytes.len())?;
            push_hex(out, &Sha256::digest(bytes));
            out.push(b'>');
        }
        _ => {
            return Err(Error::Other(format!(
                "formatBytes: unsupported format: {format}"
            )));
        }
    }
    out.push(b'\n');
    Ok(())
}

/// Returns the number of top-level buckets whose names start with `prefix`, and the sum of their
/// statistics.
pub fn stats(database: &Database, prefix: &[u8]) -> Result<(u64, bbolt::BucketStats), Error> {
    let mut count = 0;
    let mut sum = bbolt::BucketStats::default();
    for name in database.tx.buckets() {
        let name = name?;
        if let Some(bucket) = database.tx.bucket(name)?
            && name.starts_with(prefix)
        {
            count += 1;
            sum.add(&bucket.stats()?);
        }
    }
    Ok((count, sum))
}

/// Prints a hex dump of one page, 16 bytes per line.
pub fn dump_page(path: &Path, id: u64, out: &mut dyn Write) -> Result<(), Error> {
    const LINE_BYTES: usize = 16;
    let database = Database::open(files::real(), path, None)?;
    let size = u64::from(database.page_size());
    if id >= database.tx.size() / size {
        return Err(Error::Other(format!(
            "page {id} is beyond the end of the database"
        )));
    }
    let mut page = vec![0; size as usize];
    let file = files::real()
        .open(path, OpenOptions::read())
        .map_err(Error::file("open", path))?;
    file.read_exact_at(&mut page, id * size)
        .map_err(Error::file("read", path))?;
    let mut skipping = false;
    let mut last: &[u8] = &[];
    let lines = page.chunks(LINE_BYTES);
    let end = lines.len() - 1;
    for (i, line) in lines.enumerate() {
        let address = id * size + (i * LINE_BYTES) as u64;
        if line == last && i != end {
            if !skipping {
                writeln!(out, "{address:07x} *")?;
            }
            skipping = true;
            continue;
        }
        let words: Vec<String> = line.chunks(2).map(hex_bytes).collect();
        writeln!(out, "{address:07x} {}", words.join(" "))?;
        skipping = false;
        last = line;
    }
    writeln!(out)?;
    Ok(())
}

/// Copies the content of `from` into a new, compacted database. Returns the old and the new size.
pub fn compact(from: &Path, to: &Path, interrupt: &Interrupt) -> Result<(u64, u64), Error> {
    files::must_exist(from)?;
    let fs = disk::for_file(to);
    let source = Database::open_until(fs.clone(), from, None, interrupt)?;
    let size = |path: &Path| {
        let file = fs
            .open(path, OpenOptions::read())
            .map_err(Error::file("open", path))?;
        file.len().map_err(Error::file("stat", path))
    };
    let old = size(from)?;
    create_atomically(fs.as_ref(), to, &|temporary| {
        let options = bbolt::Options {
            page_size: source.page_size(),
            fill_percent: 0.9,
            ..bbolt::Options::default()
        };
        let target = bbolt::Db::open(fs.clone(), temporary, options)?;
        let mut compactor = Compactor {
            progress: Progress::new(interrupt, "compacting", source.tx.size()),
            target,
            tx: None,
            copied: 0,
            pending_bytes: 0,
        };
        for name in source.tx.buckets() {
            let name = name?;
            if let Some(bucket) = source.tx.bucket(name)? {
                compactor.bucket(&mut vec![name.to_vec()], &bucket)?;
            }
        }
        compactor.commit()?;
        compactor.target.close()?;
        Ok(())
    })?;
    Ok((old, size(to)?))
}

struct Compactor<'i> {
    progress: Progress<'i>,
    target: bbolt::Db,
    /// The open transaction.
    tx: Option<bbolt::WriteTx>,
    copied: u64,
    /// Bytes in the open transaction.
    pending_bytes: usize,
}

impl Compactor<'_> {
    fn bucket(&mut self, path: &mut Vec<Vec<u8>>, from: &bbolt::Bucket<'_>) -> Result<(), Error> {
        self.with_bucket(path, &mut |to| {
            to.set_sequence(from.sequence());
            Ok(())
        })?;
        let mut cursor = from.cursor();
        let mut item = cursor.first()?;
        while let Some((key, value)) = item {
            if let Some(value) = value {
                self.with_bucket(path, &mut |to| to.put(key, value))?;
                self.pending_bytes += key.len() + value.len();
            } else if let Some(nested) = from.bucket(key)? {
                path.push(key.to_vec());
                self.bucket(path, &nested)?;
                path.pop();
            }
            if self.pending_bytes >= MAX_TX_BYTES {
                self.commit()?;
            }
            item = cursor.next()?;
        }
        Ok(())
    }

    fn commit(&mut self) -> Result<(), Error> {
        if let Some(tx) = self.tx.take() {
            tx.commit()?;
        }
        self.copied += std::mem::take(&mut self.pending_bytes) as u64;
        self.progress.reached(self.copied)
    }

    /// Runs `action` on the target bucket at `path`, creating the bucket if it is missing.
    fn with_bucket(
        &mut self,
        path: &[Vec<u8>],
        action: &mut dyn FnMut(&mut bbolt::BucketMut<'_>) -> Result<(), bbolt::Error>,
    ) -> Result<(), Error> {
        let tx = match &mut self.tx {
            Some(tx) => tx,
            none => none.insert(self.target.write()?),
        };
        let (first, rest) = path.split_first().ok_or(bbolt::Error::BucketNameRequired)?;
        with_nested_bucket(&mut tx.create_bucket_if_missing(first)?, rest, action)?;
        Ok(())
    }
}

fn with_nested_bucket(
    bucket: &mut bbolt::BucketMut<'_>,
    path: &[Vec<u8>],
    action: &mut dyn FnMut(&mut bbolt::BucketMut<'_>) -> Result<(), bbolt::Error>,
) -> Result<(), bbolt::Error> {
    match path.split_first() {
        Some((name, rest)) => {
            with_nested_bucket(&mut bucket.create_bucket_if_missing(name)?, rest, action)
        }
        None => action(bucket),
    }
}

/// Copies the file `from` to the new file `to`, and returns both. The disk writes meanwhile, but the
/// caller must still sync the copy.
fn copy(fs: &dyn Fs, from: &Path, to: &Path) -> Result<[Arc<dyn File>; 2], Error> {
    let source = fs
        .open(from, OpenOptions::read())
        .map_err(Error::file("open", from))?;
    let target = fs
        .open(to, OpenOptions::create())
        .map_err(Error::file("open", to))?;
    copy_content(source.as_ref(), &target).map_err(Error::file("copy", from))?;
    Ok([source, target])
}

fn copy_content(source: &dyn File, target: &Arc<dyn File>) -> std::io::Result<()> {
    let mut write_behind = WriteBehind::new(Arc::clone(target))?;
    let mut chunk = vec![0; COPY_CHUNK_BYTES];
    let mut offset = 0;
    loop {
        let len = source.read_at(&mut chunk, offset)?;
        if len == 0 {
            return write_behind.finish();
        }
        target.write_all_at(&chunk[..len], offset)?;
        offset += len as u64;
        write_behind.on_progress(offset);
    }
}

/// Lets `make` write a file under a temporary name, then renames it to `path`. Fails if `path`
/// exists.
fn create_atomically(
    fs: &dyn Fs,
    path: &Path,
    make: &dyn Fn(&Path) -> Result<(), Error>,
) -> Result<(), Error> {
    if fs.exists(path) {
        return Err(Error::Other(format!("{} exists", path.display())));
    }
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".part");
    let temporary = Path::new(&temporary);
    // A killed run may have left it behind.
    let _ = fs.remove_file(temporary);
    let renamed = make(temporary).and_then(|()| {
        fs.rename(temporary, path)
            .and_then(|()| fs.sync_dir(&disk::parent(path)))
            .map_err(Error::file("rename", path))
    });
    if renamed.is_err() {
        let _ = fs.remove_file(temporary);
    }
    renamed
}

#[cfg(test)]
mod tests {
    use super::push_line;

    #[test]
    fn formats_bytes() {
        for (format_name, bytes, want) in [
            ("auto", &b"key"[..], "key"),
            ("auto", b"\x00k", "006b"),
            ("auto", "\"ä\\".as_bytes(), "\"ä\\"),
            ("auto", b"\xff", "ff"),
            ("hex", b"key", "6b6579"),
            ("ascii-encoded", b"\x00k", "\"\\x00k\""),
        ] {
            let mut line = Vec::new();
            push_line(&mut line, bytes, format_name).unwrap();
            assert_eq!(line, format!("{want}\n").as_bytes());
        }
        assert!(push_line(&mut Vec::new(), b"", "foo").is_err());
    }
}
