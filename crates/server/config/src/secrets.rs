//! Redaction of the options that hold passwords.

use logging::{REDACTED, redact_login, redact_userinfo};

/// Returns an option's value with any password redacted.
pub(crate) fn loggable(option: &str, value: &str) -> String {
    match option {
        // A v2 discovery URL contains the cluster's token, and a proxy URL may contain a password.
        "discovery-password" | "discovery" | "discovery-proxy" if !value.is_empty() => {
            REDACTED.to_owned()
        }
        // The server rejects credentials in the URL and a private key, but logs its arguments
        // first.
        "backup-url" if value.contains('@') || has_unknown_option(value) => REDACTED.to_owned(),
        "backup-encryption-recipient" if value.contains("AGE-SECRET-KEY-") => REDACTED.to_owned(),
        "discovery-user" => redact_login(value),
        _ => value.to_owned(),
    }
}

fn has_unknown_option(url: &str) -> bool {
    let mut options = url.split(['?', '&']).skip(1);
    options.any(|option| {
        let name = option.split('=').next();
        !matches!(name, Some("endpoint" | "region" | "credentials"))
    })
}

/// Returns the command line with passwords redacted, as the log shows it.
pub fn loggable_args(args: &[String]) -> Vec<String> {
    fn option(arg: &str) -> &str {
        let name = arg.strip_prefix('-').unwrap_or_default();
        name.trim_start_matches('-')
    }
    let previous = std::iter::once("").chain(args.iter().map(String::as_str));
    let redact = |(arg, previous): (&String, &str)| {
        let arg = loggable(option(previous), arg);
        let arg = match arg.split_once('=') {
            Some((flag, value)) => format!("{flag}={}", loggable(option(flag), value)),
            None => arg,
        };
        redact_userinfo(&arg).into_owned()
    };
    args.iter().zip(previous).map(redact).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_on_the_command_line_are_not_logged() {
        let line =
            "etcd --discovery-password a=b -discovery-password=c --discovery-user=u:d --name e:f";
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        assert_eq!(
            loggable_args(&args).join(" "),
            "etcd --discovery-password [redacted] -discovery-password=[redacted] \
             --discovery-user=u:[redacted] --name e:f"
        );
    }
}
