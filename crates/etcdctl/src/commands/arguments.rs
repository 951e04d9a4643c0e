//! Argument validation shared by several commands.

use cli::Failure;

use crate::Ctl;

/// Returns the arguments if there are exactly `N`; otherwise fails with `message`.
pub(super) fn exactly<const N: usize>(
    ctl: &Ctl<'_>,
    message: &str,
) -> Result<[String; N], Failure> {
    let arguments = ctl.call.string_args().try_into();
    arguments.map_err(|_| Failure::arguments(message))
}

/// Like [`exactly`], for user and role names, which must be valid UTF-8.
pub(super) fn names<const N: usize>(ctl: &Ctl<'_>, message: &str) -> Result<[String; N], Failure> {
    let names = ctl.call.args.iter().map(|name| proto_string(name));
    let names: Vec<String> = names.collect::<Result<_, _>>()?;
    names.try_into().map_err(|_| Failure::arguments(message))
}

/// Converts bytes for a protobuf string field. Invalid UTF-8 fails with the error of etcd's client.
pub(super) fn proto_string(bytes: &[u8]) -> Result<String, Failure> {
    let message = "rpc error: code = Internal desc = grpc: error while marshaling: string field contains invalid UTF-8";
    let text = std::str::from_utf8(bytes);
    text.map(str::to_owned).map_err(|_| Failure::error(message))
}
