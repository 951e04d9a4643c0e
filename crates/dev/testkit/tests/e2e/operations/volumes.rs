//! A member never starts empty beneath a volume that is not mounted.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use testkit::inject::tmpfs::Tmpfs;
use testkit::{Server, need, own, wait};

/// Starts a member in a mount namespace, with `entries` in `/etc/fstab`, after the shell commands of
/// `setup`. Both, and `flags`, may use `HOME` for the directory `home`.
fn spawn(home: &Path, entries: &str, setup: &str, flags: &[&str]) -> Server {
    let localize = |text: &str| text.replace("HOME", home.to_str().unwrap());
    fs::write(home.join("fstab"), localize(entries)).unwrap();
    let script = format!("set -e; mount --bind HOME/fstab /etc/fstab; {setup}\nexec \"$@\"");
    let wrapper = ["unshare", "--mount", "sh", "-c", &localize(&script), "sh"];
    let builder = Server::builder(own::etcd()).wrapper(&wrapper);
    let builder = flags
        .iter()
        .fold(builder, |it, flag| it.arg(localize(flag)));
    builder.spawn()
}

#[test]
fn a_member_without_data_stops_before_it_creates_anything() {
    let home = need!(Tmpfs::mount(16));
    let home = home.path();
    let volume = home.join("a volume");
    fs::create_dir(&volume).unwrap();
    fs::create_dir(home.join("linked")).unwrap();
    symlink("a volume/etcd", home.join("dangling")).unwrap();
    symlink(&volume, home.join("linked/member")).unwrap();
    // This is what `StateDirectory` and `ReadWritePaths` do.
    let sandbox = "mount --bind 'HOME/a volume' 'HOME/a volume'";
    let bind = "mkdir HOME/bound; mount --bind 'HOME/a volume' HOME/bound";
    for (options, setup, flag) in [
        ("defaults", "", "--data-dir=HOME/a volume/etcd"),
        ("nofail", sandbox, "--data-dir=HOME/a volume"),
        ("nofail", bind, "--data-dir=HOME/bound/etcd"),
        ("noauto", "", "--data-dir=HOME/dangling"),
        ("nofail", "", "--data-dir=HOME/linked"),
        ("nofail", "", "--wal-dir=HOME/dangling/wal"),
    ] {
        let entry = format!("/dev/missing HOME/a\\040volume/ ext4 {options} 0 0\n");
        let flags = [
            flag,
            "--peer-auto-tls",
            "--audit-log=HOME/a volume/log/audit",
        ];
        let mut server = spawn(home, &entry, setup, &flags);
        let status = server.wait_exit(wait::TIMEOUT).unwrap();
        let log = server.log();
        assert_eq!(status.code(), Some(1), "{log}");
        assert!(log.contains("a volume/ is not mounted"), "{log}");
        assert_eq!(fs::read_dir(&volume).unwrap().count(), 0, "{flag}");
        assert!(!server.data_dir().exists(), "{flag}");
    }
}

#[test]
fn a_bind_mount_must_show_the_volume_and_not_the_directory_beneath_it() {
    let home = need!(Tmpfs::mount(512));
    let home = home.path();
    fs::create_dir(home.join("volume")).unwrap();
    fs::create_dir(home.join("bound")).unwrap();
    let entry = "/dev/missing HOME/volume ext4 nofail\n";
    let mount = "mount -t tmpfs tmpfs HOME/volume";
    let bind = "mount --bind HOME/volume HOME/bound";
    let flags = ["--data-dir=HOME/bound/etcd"];
    let mut server = spawn(home, entry, &format!("{bind}; {mount}"), &flags);
    assert_eq!(server.wait_exit(wait::TIMEOUT).unwrap().code(), Some(1));
    server.wait_for_log("repeat that mount");
    let mut server = spawn(home, entry, &format!("{mount}; {bind}"), &flags);
    server.wait_ready().unwrap();
}

#[test]
fn a_mount_unit_counts_unless_it_is_masked_or_adds_no_volume() {
    let home = need!(Tmpfs::mount(512));
    let home = home.path();
    let escaped = home.to_str().unwrap()[1..].replace('-', r"\x2d");
    let unit = format!("'{}-data.mount'", escaped.replace('/', "-"));
    let start = |content: &str, then: &str| {
        let setup = format!(
            "mount -t tmpfs tmpfs /run; mkdir -p /run/systemd/system /run/systemd/generator
             echo '{content}' >/run/systemd/generator/{unit}; {then}"
        );
        spawn(home, "", &setup, &["--data-dir=HOME/data/etcd"])
    };
    let mut server = start("What=/dev/missing", "");
    assert_eq!(server.wait_exit(wait::TIMEOUT).unwrap().code(), Some(1));
    server.wait_for_log("/data is not mounted");

    let mask = format!("ln -s /dev/null /run/systemd/system/{unit}");
    for (content, then) in [
        ("What=/dev/missing", mask.as_str()),
        ("What=HOME/data", ""),
        ("SourcePath=/etc/fstab", ""),
    ] {
        let mut server = start(content, then);
        server.wait_ready().unwrap();
        server.kill();
        fs::remove_dir_all(home.join("data")).unwrap();
    }
}

#[test]
fn a_member_starts_on_a_mounted_volume_and_on_existing_data() {
    let home = need!(Tmpfs::mount(512));
    let home = home.path();
    fs::create_dir_all(home.join("volume/inner")).unwrap();
    symlink("volume", home.join("link")).unwrap();
    let entry = "/dev/missing HOME/volume ext4 defaults\n";
    let harmless = "#/dev/a HOME/volume ext4 rw\n/dev/b HOME/volume swap sw\n/dev/c / ext4 rw\n\
                    /dev/d HOME/vol ext4 nofail\n/dev/e HOME/volume/other ext4 noauto\n";
    for (entries, setup) in [
        (entry, "mount -t tmpfs tmpfs HOME/volume"),
        ("a HOME/link ext4 rw", "mount -t tmpfs tmpfs HOME/link"),
        (entry, "mount -t tmpfs tmpfs HOME/volume/inner"),
        // This start leaves the data for the next.
        (harmless, ""),
        (entry, ""),
    ] {
        let mut server = spawn(home, entries, setup, &["--data-dir=HOME/volume/inner/etcd"]);
        server.wait_ready().unwrap();
    }
}
