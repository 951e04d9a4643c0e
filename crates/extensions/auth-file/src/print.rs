//! The printer. It quotes every string as Go does, whose escapes are a subset of YAML's.

use std::fmt;

use api::authpb::permission::Type;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use go_compat::quote;

use crate::{Accounts, Login, access_by_range};

impl fmt::Display for Accounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let empty_list = |is_empty| if is_empty { " []" } else { "" };
        writeln!(f, "users:{}", empty_list(self.users.is_empty()))?;
        for (name, user) in &self.users {
            writeln!(f, "  - name: {}", quote(name))?;
            if user.login == Login::NoPassword {
                writeln!(f, "    no-password: true")?;
            }
            let roles: Vec<String> = user.roles.iter().map(|role| quote(role)).collect();
            writeln!(f, "    roles: [{}]", roles.join(", "))?;
        }
        writeln!(f, "roles:{}", empty_list(self.roles.is_empty()))?;
        for (name, permissions) in &self.roles {
            let ranges = access_by_range(permissions);
            writeln!(f, "  - name: {}", quote(name))?;
            writeln!(f, "    permissions:{}", empty_list(ranges.is_empty()))?;
            for ((key, end), access) in ranges {
                writeln!(f, "      - {}", permission(access, key, end))?;
            }
        }
        Ok(())
    }
}

/// Returns a permission as a YAML mapping on one line.
pub(crate) fn permission(access: Type, key: &[u8], end: &[u8]) -> String {
    let keys: &[(&str, &[u8])] = match (key, end) {
        (_, []) => &[("key", key)],
        ([0], [0]) => &[("prefix", &[])],
        (_, [0]) => &[("from-key", key)],
        _ if client::prefix_end(key) == end => &[("prefix", key)],
        _ => &[("key", key), ("range-end", end)],
    };
    let is_binary = keys.iter().any(|(_, key)| str::from_utf8(key).is_err());
    let mut fields = vec![format!("access: {}", access.as_str_name().to_lowercase())];
    fields.extend(keys.iter().map(|(name, key)| match str::from_utf8(key) {
        Ok(text) if !is_binary => format!("{name}: {}", quote(text)),
        _ => format!("{name}: \"{}\"", BASE64_STANDARD.encode(key)),
    }));
    fields.extend(is_binary.then(|| "base64: true".to_owned()));
    format!("{{{}}}", fields.join(", "))
}
