//! `etcdctl get`.

use std::io::Write as _;

use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::etcdserverpb::{RangeRequest, RangeResponse};
use cli::{Command, Failure, Flag, Flags, exit};
use client::Client;
use kube_objects::{Cluster, Manifests, Survey};

use crate::print::{Decoded, Format, ValuesOnly, as_pair};
use crate::range::open_range;
use crate::{Ctl, online};

const CONSISTENCY: Flag<String> = Flag::text(
    "consistency",
    "l",
    "read consistency: l (linearizable) or s (serializable, may be stale)",
)
.values(&["l", "s"]);
const ORDER: Flag<String> =
    Flag::text("order", "", "sort order: ASCEND or DESCEND").values(&["ASCEND", "DESCEND"]);
const SORT_BY: Flag<String> = Flag::text(
    "sort-by",
    "",
    "sort field: CREATE, KEY, MODIFY, VALUE or VERSION",
)
.values(&["CREATE", "KEY", "MODIFY", "VALUE", "VERSION"]);
const LIMIT: Flag<i64> = Flag::int(
    "limit",
    0,
    "maximum number of keys to return; 0 means no limit",
);
const PREFIX: Flag<bool> = Flag::switch("prefix", "get all keys with the given prefix");
const FROM_KEY: Flag<bool> =
    Flag::switch("from-key", "read from <key> to the end of the key space");
const REV: Flag<i64> = Flag::int("rev", 0, "revision to read at; 0 means the latest");
const KEYS_ONLY: Flag<bool> = Flag::switch("keys-only", "return keys without their values");
const COUNT_ONLY: Flag<bool> = Flag::switch(
    "count-only",
    "return only the number of keys; requires --write-out=fields",
);
const PRINT_VALUE_ONLY: Flag<bool> = Flag::switch(
    "print-value-only",
    "print only the values; requires --write-out=simple",
);
const MIN_CREATE_REV: Flag<i64> = Flag::int(
    "min-create-rev",
    0,
    "return only keys created at or after this revision",
);
const MAX_CREATE_REV: Flag<i64> = Flag::int(
    "max-create-rev",
    0,
    "return only keys created at or before this revision",
);
const MIN_MOD_REV: Flag<i64> = Flag::int(
    "min-mod-rev",
    0,
    "return only keys last modified at or after this revision",
);
const MAX_MOD_REV: Flag<i64> = Flag::int(
    "max-mod-rev",
    0,
    "return only keys last modified at or before this revision",
);
const STREAM: Flag<bool> = Flag::switch(
    "stream",
    "receive the result in chunks, using the RangeStream RPC",
);
pub(super) const DECODE: Flag<bool> = Flag::switch(
    "decode",
    "print Kubernetes objects as YAML, including the data of Secrets",
);
const NAMESPACE: Flag<String> = Flag::text(
    "namespace",
    "",
    "print only this Kubernetes namespace and the objects in it",
);
const EMIT_MANIFESTS: Flag<bool> = Flag::switch(
    "emit-manifests",
    "print YAML with which kubectl create brings back the Kubernetes objects",
);

pub(super) const FROM_KEY_AND_PREFIX: &str =
    "`--prefix` and `--from-key` cannot be set at the same time, choose one";
pub(super) const ONE_KEY_ONLY: &str =
    "too many arguments, only accept one argument when `--prefix` or `--from-key` is set";

pub(super) fn command() -> Command {
    Command::new(
        "get [options] <key> [range_end]",
        "Reads one key, or all keys from <key> up to but excluding range_end",
    )
    .flag(&CONSISTENCY)
    .flag(&ORDER)
    .flag(&SORT_BY)
    .flag(&LIMIT)
    .flag(&PREFIX)
    .flag(&FROM_KEY)
    .flag(&REV)
    .flag(&KEYS_ONLY)
    .flag(&COUNT_ONLY)
    .flag(&PRINT_VALUE_ONLY)
    .flag(&MIN_CREATE_REV)
    .flag(&MAX_CREATE_REV)
    .flag(&MIN_MOD_REV)
    .flag(&MAX_MOD_REV)
    .flag(&STREAM)
    .flag(&DECODE)
    .flag(&NAMESPACE)
    .flag(&EMIT_MANIFESTS)
    .run(online(get))
}

async fn get(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let request = request(&ctl.call.flags, &ctl.call.args)?;
    let client = ctl.client_with_deadline().await?;
    check_kubernetes_flags(ctl)?;
    let response = if ctl.flag(&STREAM) {
        range_streamed(&client, request).await
    } else {
        client.range(request).await
    };
    let mut response = response.map_err(Failure::error)?;
    let namespace = ctl.flag(&NAMESPACE);
    if ctl.call.flags.is_given(&NAMESPACE) {
        response
            .kvs
            .retain(|kv| as_pair(kv).is_in_namespace(&namespace));
        response.count = response.kvs.len() as i64;
    }
    if ctl.flag(&EMIT_MANIFESTS) {
        return print_manifests(ctl, &response);
    }
    if ctl.flag(&COUNT_ONLY) && ctl.style().format != Format::Fields {
        return Err(Failure::arguments(
            "--count-only is only for `--write-out=fields`",
        ));
    }
    if ctl.flag(&PRINT_VALUE_ONLY) {
        if ctl.style().format != Format::Simple {
            return Err(Failure::arguments(
                "print-value-only is only for `--write-out=simple`",
            ));
        }
        if ctl.flag(&DECODE) {
            return ctl.print(&Decoded(&ValuesOnly(&response)));
        }
        return ctl.print(&ValuesOnly(&response));
    }
    if ctl.flag(&DECODE) {
        return ctl.print(&Decoded(&response));
    }
    ctl.print(&response)
}

fn check_kubernetes_flags(ctl: &Ctl<'_>) -> Result<(), Failure> {
    let format = ctl.style().format;
    if ctl.flag(&EMIT_MANIFESTS)
        && (format != Format::Simple || ctl.flag(&KEYS_ONLY) || ctl.flag(&COUNT_ONLY))
    {
        return Err(Failure::arguments(
            "--emit-manifests needs the values, and is only for `--write-out=simple`",
        ));
    }
    // The server counts and limits the keys before this client selects among them.
    if ctl.call.flags.is_given(&NAMESPACE) && (ctl.flag(&COUNT_ONLY) || ctl.flag(&LIMIT) > 0) {
        return Err(Failure::arguments(
            "--namespace cannot be combined with `--count-only` or `--limit`",
        ));
    }
    check_decode(ctl.flag(&DECODE), format)
}

/// Rejects `--decode` with a format that has no place for an object.
pub(super) fn check_decode(decodes: bool, format: Format) -> Result<(), Failure> {
    if decodes && !matches!(format, Format::Simple | Format::Json) {
        return Err(Failure::arguments(
            "--decode is only for `--write-out=simple` and `--write-out=json`",
        ));
    }
    Ok(())
}

fn print_manifests(ctl: &mut Ctl<'_>, response: &RangeResponse) -> Result<(), Failure> {
    let prefix = ctl.call.args.first().map_or(&[][..], Vec::as_slice);
    let cluster =
        Cluster::select(response.kvs.iter().map(as_pair), prefix).map_err(Failure::error)?;
    if response.kvs.is_empty() {
        writeln!(
            ctl.call.err,
            "Warning: there is no such object; check the key, --namespace and --rev"
        )?;
    }
    if response.more {
        writeln!(ctl.call.err, "Warning: --limit omits some of the objects")?;
    }
    let mut survey = Survey::default();
    for kv in &response.kvs {
        survey.add(as_pair(kv));
    }
    let mut manifests = Manifests::new(cluster, survey);
    for kv in &response.kvs {
        manifests.add(as_pair(kv));
    }
    write!(ctl.call.out, "{manifests}")?;
    if let Some(warning) = manifests.warning() {
        writeln!(ctl.call.err, "{warning}")?;
    }
    Ok(())
}

/// Calls `RangeStream` and merges the chunks into one response.
async fn range_streamed(
    client: &Client,
    request: RangeRequest,
) -> Result<RangeResponse, client::Error> {
    let mut chunks = client.range_stream(request).await?;
    let mut merged = RangeResponse::default();
    while let Some(chunk) = chunks.message().await? {
        let Some(mut chunk) = chunk.range_response else {
            continue;
        };
        merged.header = chunk.header.or(merged.header);
        merged.kvs.append(&mut chunk.kvs);
        merged.more |= chunk.more;
        merged.count += chunk.count;
    }
    Ok(merged)
}

/// Builds the request from arguments and flags.
pub(super) fn request(flags: &Flags, args: &[Vec<u8>]) -> Result<RangeRequest, Failure> {
    let Some(key) = args.first() else {
        return Err(Failure::arguments(
            "get command needs one argument as key and an optional argument as range_end",
        ));
    };
    let prefix = flags.get(&PREFIX);
    let from_key = flags.get(&FROM_KEY);
    if prefix && from_key {
        return Err(Failure::arguments(FROM_KEY_AND_PREFIX));
    }
    if flags.get(&KEYS_ONLY) && flags.get(&COUNT_ONLY) {
        return Err(Failure::arguments(
            "`--keys-only` and `--count-only` cannot be set at the same time, choose one",
        ));
    }
    let serializable = serializable(&flags.get(&CONSISTENCY))?;
    let (key, range_end) = match args.get(1) {
        Some(_) if prefix || from_key => return Err(Failure::arguments(ONE_KEY_ONLY)),
        Some(end) => (key.clone(), end.clone()),
        None if prefix || from_key => open_range(key.clone(), prefix),
        None => (key.clone(), Vec::new()),
    };
    let (order, target) = sorting(flags)?;
    // The server would treat a negative bound as a filter instead of as unset.
    let bound = |flag| flags.get::<i64>(flag).max(0);
    let request = RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        limit: flags.get(&LIMIT),
        revision: flags.get(&REV).max(0),
        sort_order: order.into(),
        sort_target: target.into(),
        serializable,
        keys_only: flags.get(&KEYS_ONLY),
        count_only: flags.get(&COUNT_ONLY),
        min_mod_revision: bound(&MIN_MOD_REV),
        max_mod_revision: bound(&MAX_MOD_REV),
        min_create_revision: bound(&MIN_CREATE_REV),
        max_create_revision: bound(&MAX_CREATE_REV),
    };
    let bounds = [
        (
            "Create",
            request.min_create_revision,
            request.max_create_revision,
        ),
        ("Mod", request.min_mod_revision, request.max_mod_revision),
    ];
    for (what, min, max) in bounds {
        if max > 0 && min > max {
            let message = format!("getMin{what}Rev(={min}) > getMax{what}Rev(={max})");
            return Err(Failure::new(exit::BAD_FEATURE, message));
        }
    }
    Ok(request)
}

/// Parses `--consistency`. Returns `true` for a serializable read.
pub(super) fn serializable(consistency: &str) -> Result<bool, Failure> {
    match consistency {
        "l" => Ok(false),
        "s" => Ok(true),
        other => {
            let message = format!("unknown consistency flag {}", go_compat::quote(other));
            Err(Failure::new(exit::BAD_FEATURE, message))
        }
    }
}

fn sorting(flags: &Flags) -> Result<(SortOrder, SortTarget), Failure> {
    let order = flags.get(&ORDER);
    let target = flags.get(&SORT_BY);
    let order = match order.to_uppercase().as_str() {
        "ASCEND" => SortOrder::Ascend,
        "DESCEND" => SortOrder::Descend,
        "" => SortOrder::None,
        _ => {
            return Err(Failure::new(
                exit::BAD_FEATURE,
                format!("bad sort order {order}"),
            ));
        }
    };
    let target = match target.to_uppercase().as_str() {
        "CREATE" => SortTarget::Create,
        "KEY" | "" => SortTarget::Key,
        "MODIFY" => SortTarget::Mod,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        _ => {
            return Err(Failure::new(
                exit::BAD_FEATURE,
                format!("bad sort target {target}"),
            ));
        }
    };
    // Keys are returned in this order anyway, and an explicit sort costs more.
    if (order, target) == (SortOrder::Ascend, SortTarget::Key) {
        return Ok((SortOrder::None, target));
    }
    Ok((order, target))
}
