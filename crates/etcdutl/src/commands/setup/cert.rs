//! `etcdutl cert issue` and `etcdutl cert renew`.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use cli::{Command, Failure, Flag, Invocation};

use super::steps::Steps;
use super::{DEFAULT_DIR, DIR, VALID_FOR, valid_until, validity};
use crate::commands::interruptible;
use crate::setup::{Folder, Member, USERS};

const NO_COMMON_NAME: Flag<bool> = Flag::switch(
    "no-common-name",
    "Leaves the user name out, for clients that log in with a password, and for the JSON API",
);

pub(in crate::commands) fn command() -> Command {
    Command::new(
        "cert <subcommand>",
        "Issues and renews the certificates of a cluster that init has set up",
    )
    .shared_flag(&DIR)
    .shared_flag(&VALID_FOR)
    .command(issue_command())
    .command(renew_command())
}

fn issue_command() -> Command {
    Command::new(
        "issue <user> | <name>=<host>",
        "Writes the certificate of a user, or the folder of a new member",
    )
    .long(
        "Adds a user or a member to the folder that `etcdutl init` has written, and prints the \
         remaining steps. A user gets a certificate with its name, in users/USER. A new member gets \
         its certificates, and the settings of the first member. The command overwrites nothing, \
         and opens no connection.",
    )
    .examples(
        "  # Write the certificate of the user app to etcd-cluster/users/app, and print the remaining steps.\n  \
         etcdutl cert issue app\n\n  \
         # Write the folder of a new member, with the settings of the first one.\n  \
         etcdutl cert issue m4=10.0.0.4",
    )
    .flag(&NO_COMMON_NAME)
    .run(issue)
}

fn renew_command() -> Command {
    Command::new(
        "renew [<name>...]",
        "Renews the certificates of members and users",
    )
    .long(
        "Renews the certificates in the folder that `etcdutl init` has written: all of them, or \
         those of the named members and users. It prints the command that installs them, which \
         needs no restart. A renewed certificate has the same key and names, and the old one stays \
         valid until it expires. Their copies of the CA files are replaced with those in admin.",
    )
    .examples("  # Renew all certificates, and print the command that installs them without a restart.\n  \
         # They keep their keys and names.\n  \
         etcdutl cert renew\n\n  \
         # Renew only those of one member and one user.\n  \
         etcdutl cert renew m1 app --valid-for 90d")
    .run(renew)
}

/// Opens the cluster folder, which by default may also be the current directory or one above it.
fn open(call: &mut Invocation) -> Result<(PathBuf, Folder), Failure> {
    let given = call.flags.get(&DIR);
    let candidates = if call.flags.is_given(&DIR) {
        vec![given.as_str()]
    } else {
        vec![DEFAULT_DIR, ".", ".."]
    };
    let mut candidates = candidates.into_iter().map(PathBuf::from);
    let Some(dir) = candidates.find(|dir| Folder::exists(dir)) else {
        return Err(Failure::error(format!(
            "{given} is not a folder that `etcdutl init` has written; name that folder with --dir"
        )));
    };
    let folder = Folder::open(&dir).map_err(Failure::error)?;
    for name in folder.missing_members() {
        writeln!(
            call.err,
            "Warning: the member {name} is in ETCD_INITIAL_CLUSTER, but has no folder, so it is left out."
        )?;
    }
    Ok((dir, folder))
}

fn issue(call: &mut Invocation) -> Result<(), Failure> {
    let [argument] = &call.string_args()[..] else {
        return Err(Failure::arguments(
            "cert issue needs one user, or one member as NAME=HOST",
        ));
    };
    let (dir, folder) = open(call)?;
    if argument.contains('=') {
        issue_member(call, &dir, folder, argument)
    } else {
        issue_client(call, &dir, &folder, argument)
    }
}

fn issue_client(
    call: &mut Invocation,
    dir: &Path,
    folder: &Folder,
    name: &str,
) -> Result<(), Failure> {
    let is_user = !call.flags.get(&NO_COMMON_NAME);
    let validity = validity(call)?;
    let expiry = interruptible(|interrupt| folder.add_client(name, is_user, validity, interrupt))?;
    let created = dir.join(USERS).join(name);
    let (shown, until) = (created.display(), valid_until(expiry));
    writeln!(
        call.out,
        "Created {shown}, for a client; a member would be NAME=HOST. Its certificate is {until}."
    )?;
    writeln!(
        call.out,
        "The client needs ca.crt, {name}.crt and {name}.key from that folder."
    )?;
    let steps = Steps::new(dir, &folder.placement);
    if !is_user {
        write!(call.out, "{}", steps.add_password_user())?;
    } else if name != "root" {
        write!(call.out, "{}", steps.add_user(name))?;
    }
    Ok(())
}

fn issue_member(
    call: &mut Invocation,
    dir: &Path,
    mut folder: Folder,
    text: &str,
) -> Result<(), Failure> {
    if call.flags.get(&NO_COMMON_NAME) {
        return Err(Failure::arguments("--no-common-name is only for clients"));
    }
    let member = Member::parse(text, folder.members[0].ports).map_err(Failure::arguments)?;
    let validity = validity(call)?;
    let expiry = interruptible(|interrupt| folder.add_member(&member, validity, interrupt))?;
    let created = dir.join(&member.name);
    let (shown, until) = (created.display(), valid_until(expiry));
    writeln!(call.out, "Created {shown}. Its certificates are {until}.")?;
    let steps = Steps::new(dir, &folder.placement).join(&member, &folder.members);
    write!(call.out, "{steps}")?;
    Ok(())
}

fn renew(call: &mut Invocation) -> Result<(), Failure> {
    let (dir, folder) = open(call)?;
    let names = call.string_args();
    let validity = validity(call)?;
    let renewal = interruptible(|interrupt| folder.renew(&names, validity, interrupt))?;
    for (file, expiry) in &renewal.files {
        let (path, until) = (dir.join(file), valid_until(*expiry));
        writeln!(call.out, "Renewed {}, {until}", path.display())?;
    }
    let has_users = renewal
        .files
        .iter()
        .any(|(file, _)| file.starts_with(USERS));
    let steps = Steps::new(&dir, &folder.placement).renew(&renewal.members, has_users);
    write!(call.out, "{steps}")?;
    Ok(())
}
