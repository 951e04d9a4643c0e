//! Volumes that are configured but not mounted.
//!
//! The empty mount point of such a volume looks exactly like a new volume. Only `/etc/fstab` and
//! systemd's mount units show the difference.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Component, Path, PathBuf};

const FSTAB: &str = "/etc/fstab";
/// The directories with mount units, in systemd's order of precedence.
const UNIT_DIRS: [&str; 9] = [
    "/run/systemd/transient",
    "/run/systemd/generator.early",
    "/etc/systemd/system",
    "/run/systemd/system",
    "/run/systemd/generator",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
    "/run/systemd/generator.late",
];
/// The units that come with systemd, whether a machine uses them or not.
const OPTIONAL_UNITS: [&str; 2] = ["tmp.mount", "var-lib-machines.mount"];
/// Maximum number of links in a path, as in Linux.
const MAX_LINKS: usize = 40;

/// A configured volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The mount point.
    pub point: PathBuf,
    /// The file that configures it.
    pub listed_in: PathBuf,
    /// Whether it has the option `noauto`.
    pub is_manual: bool,
    /// Whether it is mounted, but an earlier bind mount still shows the directory beneath it.
    pub is_bypassed: bool,
}

/// Says that the volume is not mounted, and what to do.
impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let point = self.point.display();
        if self.is_bypassed {
            return write!(
                f,
                "a bind mount shows the directory beneath the volume {point}; repeat that mount"
            );
        }
        let file = self.listed_in.display();
        write!(
            f,
            "{point} is not mounted; mount it, or remove it from {file}"
        )
    }
}

/// Returns the volumes that should hold `path` but are not mounted. The path need not exist, and may
/// lead through dangling links. This can block.
pub fn unmounted_volumes(path: &Path) -> Vec<Volume> {
    // This comes first, because it triggers an automount.
    let path = resolve(path);
    let table = read(Path::new("/proc/self/mountinfo"));
    let mounts: Vec<Mount<'_>> = table.lines().filter_map(Mount::parse).collect();
    let mounted = mount_points(&mounts);
    if mounted.is_empty() {
        return Vec::new();
    }
    let mut volumes = listed_volumes(&read(Path::new(FSTAB)), Path::new(FSTAB));
    volumes.extend(mount_units());
    let aliases = aliases(&path, &mounts);
    volumes.retain_mut(|volume| {
        // A mounted volume can hang, so its mount point is not resolved.
        if mounted.contains(&volume.point) {
            volume.is_bypassed = is_bypassed(&volume.point, &aliases);
            return volume.is_bypassed;
        }
        let point = resolve(&volume.point);
        let should_hold = |Alias { path, .. }: &Alias<'_>| {
            let innermost = mounted.iter().filter(|it| path.starts_with(it)).max();
            path.starts_with(&point) && Some(&point) > innermost
        };
        point.parent().is_some() && aliases.iter().any(should_hold)
    });
    volumes
}

/// A path at which a mount shows a file, unless another mount covers it.
struct Alias<'a> {
    mount_point: &'a Path,
    path: PathBuf,
}

/// Returns whether the file of `aliases` is covered by the volume that is mounted at `point`.
fn is_bypassed(point: &Path, aliases: &[Alias<'_>]) -> bool {
    let is_covered = |it: &Alias<'_>| it.path.starts_with(point) && point > it.mount_point;
    aliases.iter().any(is_covered) && aliases.iter().all(|it| it.mount_point != point)
}

/// Returns `path`, and the paths at which other mounts show the same file. The source of a bind mount
/// can lie beneath a volume that is not mounted.
fn aliases<'a>(path: &Path, mounts: &'a [Mount<'_>]) -> Vec<Alias<'a>> {
    let holders = mounts.iter().filter_map(|mount| {
        let below = path.strip_prefix(&mount.point).ok()?;
        Some((mount, mount.root.join(below)))
    });
    let Some((holder, on_device)) = holders.max_by_key(|&(mount, _)| &mount.point) else {
        // In a chroot, the table lacks the mount that holds the root.
        return vec![Alias {
            mount_point: Path::new("/"),
            path: path.to_owned(),
        }];
    };
    let same_device = mounts.iter().filter(|it| it.device == holder.device);
    let paths = same_device.filter_map(|mount| {
        let below = on_device.strip_prefix(&mount.root).ok()?;
        Some(Alias {
            mount_point: &mount.point,
            path: mount.point.join(below),
        })
    });
    paths.collect()
}

/// Returns the text of a file, or an empty one if it cannot be read.
fn read(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

/// Returns an absolute path without links. Unlike `canonicalize`, this follows dangling ones.
fn resolve(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    let mut rest = std::path::absolute(path).unwrap_or_default();
    let mut links = 0;
    loop {
        let mut components = rest.components();
        match components.next() {
            None => return resolved,
            Some(Component::ParentDir) => drop(resolved.pop()),
            Some(Component::CurDir) => {}
            Some(name) => resolved.push(name),
        }
        rest = PathBuf::from(components.as_path());
        if links < MAX_LINKS
            && let Ok(target) = resolved.read_link()
        {
            links += 1;
            resolved.pop();
            rest = target.join(rest);
        }
    }
}

/// Returns the volumes of a table in fstab format.
pub fn listed_volumes(table: &str, file: &Path) -> Vec<Volume> {
    let volumes = table.lines().filter_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        let source = fields.next()?;
        let point = table_path(fields.next()?);
        let kind = fields.next().unwrap_or_default();
        let mut options = fields.next().unwrap_or_default().split(',');
        // A directory that is bound to itself has the same files without that mount.
        let is_volume = !source.starts_with('#')
            && point.is_absolute()
            && point != table_path(source)
            && !matches!(kind, "swap" | "ignore");
        is_volume.then(|| Volume {
            point,
            listed_in: file.to_owned(),
            is_manual: options.any(|option| option == "noauto"),
            is_bypassed: false,
        })
    });
    volumes.collect()
}

fn mount_units() -> impl Iterator<Item = Volume> {
    let mut seen = BTreeSet::from(OPTIONAL_UNITS.map(OsString::from));
    let entries = UNIT_DIRS.into_iter().flat_map(std::fs::read_dir).flatten();
    let effective = entries
        .flatten()
        .filter(move |entry| seen.insert(entry.file_name()));
    effective.filter_map(|entry| unit_volume(entry.path()))
}

/// Returns the volume of a mount unit. Its name spells the mount point, so it need not be readable.
fn unit_volume(file: PathBuf) -> Option<Volume> {
    let name = file.file_name()?.to_str()?.strip_suffix(".mount")?;
    let point = unescape(&format!("/{}", name.replace('-', "/")), "\\x", 2, 16);
    let is_masked = match file.metadata() {
        Ok(metadata) => metadata.len() == 0,
        // A dangling link is no unit.
        Err(error) => error.kind() == std::io::ErrorKind::NotFound && file.is_symlink(),
    };
    let unit = read(&file);
    let has_setting = |name: &str, path: &Path| {
        let mut settings = unit.lines().filter_map(|line| line.split_once('='));
        settings.any(|(key, value)| key.trim() == name && Path::new(value.trim()) == path)
    };
    // The unit that systemd generates from an entry outlives that entry until the next reload.
    let repeats_fstab =
        has_setting("SourcePath", Path::new(FSTAB)) && std::fs::File::open(FSTAB).is_ok();
    let is_volume = !is_masked && !repeats_fstab && !has_setting("What", &point);
    is_volume.then_some(Volume {
        point,
        listed_in: file,
        is_manual: false,
        is_bypassed: false,
    })
}

/// A line of `/proc/self/mountinfo`.
struct Mount<'a> {
    device: &'a str,
    /// The mounted directory, as a path within its file system.
    root: PathBuf,
    point: PathBuf,
    /// Whether `root` is a Btrfs subvolume.
    is_subvolume: bool,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split(' ').skip(2);
        let device = fields.next()?;
        let root = fields.next()?;
        let point = fields.next()?;
        let mut options = fields.last().unwrap_or_default().split(',');
        Some(Self {
            device,
            root: table_path(root),
            point: table_path(point),
            is_subvolume: options.any(|option| option.strip_prefix("subvol=") == Some(root)),
        })
    }

    /// Returns whether this only shows again what `outer` has at the same place.
    fn repeats(&self, outer: &Self) -> bool {
        let below = self.point.strip_prefix(&outer.point);
        self.device == outer.device
            && self.point != outer.point
            && !self.is_subvolume
            && below.is_ok_and(|below| outer.root.join(below) == self.root)
    }
}

/// Returns the mount points, without the directories that are bound to themselves. systemd binds those
/// of `StateDirectory` and `ReadWritePaths` in that way, whether their volume is mounted or not.
fn mount_points(mounts: &[Mount<'_>]) -> Vec<PathBuf> {
    let is_volume = |mount: &&Mount<'_>| !mounts.iter().any(|outer| mount.repeats(outer));
    let volumes = mounts.iter().filter(is_volume);
    volumes.map(|mount| mount.point.clone()).collect()
}

/// Decodes the octal escapes of both tables, such as `\040` for a space.
fn table_path(field: &str) -> PathBuf {
    unescape(field, "\\", 3, 8)
}

/// Decodes the bytes that are written as `prefix` and `width` digits.
fn unescape(text: &str, prefix: &str, width: usize, radix: u32) -> PathBuf {
    let mut parts = text.split(prefix);
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let (digits, rest) = part.split_at_checked(width).unwrap_or_default();
        match u8::from_str_radix(digits, radix) {
            Ok(byte) => bytes.extend([byte].into_iter().chain(rest.bytes())),
            Err(_) => bytes.extend(prefix.bytes().chain(part.bytes())),
        }
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_is_bound_to_itself_is_no_volume() {
        let table = "1 0 8:1 / / rw - ext4 /dev/a rw\n\
                     2 1 8:1 /var/lib/etcd /var/lib/etcd rw - ext4 /dev/a rw\n\
                     3 1 8:1 /other /bound rw - ext4 /dev/a rw\n\
                     4 1 8:2 / /a\\040b rw - btrfs /dev/b rw,subvol=/\n\
                     5 4 8:2 /dir /a\\040b/dir rw - btrfs /dev/b rw,subvol=/\n\
                     6 4 8:2 /sub /a\\040b/sub rw - btrfs /dev/b rw,subvol=/sub\n";
        let expected = ["/", "/bound", "/a b", "/a b/sub"].map(PathBuf::from);
        let mounts: Vec<Mount<'_>> = table.lines().filter_map(Mount::parse).collect();
        assert_eq!(mount_points(&mounts), expected);
    }

    #[test]
    fn the_name_of_an_unreadable_unit_spells_its_mount_point() {
        let volume = unit_volume(r"/missing/srv-a\x2db\x20\xc3\xa4.mount".into());
        assert_eq!(volume.unwrap().point, Path::new("/srv/a-b ä"));
    }

    #[test]
    fn only_entries_with_a_mount_point_are_volumes() {
        let table = "#a /comment ext4\n\nb none swap sw\nc /c swap sw\n/d /d none bind\ne\n\
                     f /x\\011y\\134z\\9 ext4 nofail\r\n";
        let volumes = listed_volumes(table, Path::new("fstab"));
        let points: Vec<PathBuf> = volumes.into_iter().map(|it| it.point).collect();
        assert_eq!(points, [PathBuf::from("/x\ty\\z\\9")]);
    }
}
