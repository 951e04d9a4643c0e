//! Flag definitions.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use go_compat::{GoDuration, quote};

use crate::Value;

/// A flag's name, type, default and help. `T` is the type that [`crate::Flags::get`] returns.
///
/// ```
/// use cli::Flag;
///
/// const LIMIT: Flag<i64> = Flag::int("limit", 0, "Maximum number of keys");
/// const LEASE: Flag<String> = Flag::text("lease", "0", "Lease (hexadecimal) that the key belongs to");
/// const ORDER: Flag<String> = Flag::text("order", "", "ASCEND or DESCEND").values(&["ASCEND", "DESCEND"]);
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Flag<T> {
    pub(crate) spec: Spec,
    value_type: PhantomData<fn() -> T>,
}

/// The type-erased definition of a flag.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// The long name, without dashes.
    pub name: &'static str,
    /// The single-letter shorthand.
    pub short: Option<char>,
    /// The default value, which also determines the type.
    pub default: DefaultValue,
    /// One-sentence help. A word in backticks becomes the value's placeholder.
    pub help: &'static str,
    /// What shell completion offers for the value.
    pub hint: Hint,
    /// Whether the command fails without this flag.
    pub required: bool,
    /// Whether a duration may count days, which Go's syntax lacks.
    pub accepts_days: bool,
}

/// A flag's default value, in a form that can be a `const`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultValue {
    /// A boolean.
    Bool(bool),
    /// A signed integer.
    Int(i64),
    /// An unsigned integer.
    Uint(u64),
    /// An unsigned 32-bit integer.
    Uint32(u32),
    /// A string.
    Text(&'static str),
    /// A comma-separated list of strings. Repeating the flag appends to it.
    List(&'static [&'static str]),
    /// A duration.
    Duration(Duration),
}

/// What shell completion offers for a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hint {
    /// No hint; the shell offers files.
    Any,
    /// One of these words.
    Words(&'static [&'static str]),
    /// A directory.
    Directory,
}

impl<T> Flag<T> {
    const fn new(name: &'static str, default: DefaultValue, help: &'static str) -> Self {
        let spec = Spec {
            name,
            short: None,
            default,
            help,
            hint: Hint::Any,
            required: false,
            accepts_days: false,
        };
        Self {
            spec,
            value_type: PhantomData,
        }
    }

    /// Sets the single-letter shorthand.
    pub const fn short(mut self, letter: char) -> Self {
        self.spec.short = Some(letter);
        self
    }

    /// Sets the values that shell completion offers. The parser accepts others too, so the command
    /// must validate them.
    pub const fn values(mut self, words: &'static [&'static str]) -> Self {
        self.spec.hint = Hint::Words(words);
        self
    }

    /// Makes shell completion offer directories.
    pub const fn directory(mut self) -> Self {
        self.spec.hint = Hint::Directory;
        self
    }

    /// Makes the flag required.
    pub const fn required(mut self) -> Self {
        self.spec.required = true;
        self
    }

    /// Returns the type-erased definition.
    pub const fn spec(&self) -> &Spec {
        &self.spec
    }
}

impl Flag<bool> {
    /// Defines a boolean flag that defaults to false.
    pub const fn switch(name: &'static str, help: &'static str) -> Self {
        Self::boolean(name, false, help)
    }

    /// Defines a boolean flag with a default. `--name=false` turns it off.
    pub const fn boolean(name: &'static str, default: bool, help: &'static str) -> Self {
        Self::new(name, DefaultValue::Bool(default), help)
    }
}

impl Flag<i64> {
    /// Defines a signed integer flag.
    pub const fn int(name: &'static str, default: i64, help: &'static str) -> Self {
        Self::new(name, DefaultValue::Int(default), help)
    }
}

impl Flag<u64> {
    /// Defines an unsigned integer flag.
    pub const fn uint(name: &'static str, default: u64, help: &'static str) -> Self {
        Self::new(name, DefaultValue::Uint(default), help)
    }
}

impl Flag<u32> {
    /// Defines an unsigned 32-bit integer flag.
    pub const fn uint32(name: &'static str, default: u32, help: &'static str) -> Self {
        Self::new(name, DefaultValue::Uint32(default), help)
    }
}

impl Flag<String> {
    /// Defines a string flag. Invalid UTF-8 is replaced; see [`Flag::bytes`].
    pub const fn text(name: &'static str, default: &'static str, help: &'static str) -> Self {
        Self::new(name, DefaultValue::Text(default), help)
    }
}

impl Flag<Vec<u8>> {
    /// Defines a string flag whose value is kept as raw bytes, such as a key.
    pub const fn bytes(name: &'static str, default: &'static str, help: &'static str) -> Self {
        Self::new(name, DefaultValue::Text(default), help)
    }
}

impl Flag<Vec<String>> {
    /// Defines a flag for a comma-separated list of strings.
    pub const fn list(
        name: &'static str,
        default: &'static [&'static str],
        help: &'static str,
    ) -> Self {
        Self::new(name, DefaultValue::List(default), help)
    }
}

impl Flag<Duration> {
    /// Defines a duration flag. Negative values are read as zero.
    pub const fn duration(name: &'static str, default: Duration, help: &'static str) -> Self {
        Self::new(name, DefaultValue::Duration(default), help)
    }

    /// Like [`Flag::duration`], but also accepts days, as in `7d`. For flags that etcd lacks.
    pub const fn long_duration(name: &'static str, default: Duration, help: &'static str) -> Self {
        let mut flag = Self::duration(name, default, help);
        flag.spec.accepts_days = true;
        flag
    }
}

impl Spec {
    /// Whether the flag is boolean, and so needs no value.
    pub(crate) fn is_switch(&self) -> bool {
        matches!(self.default, DefaultValue::Bool(_))
    }

    /// Returns the flag's names for messages: `-w, --write-out` or `--limit`.
    pub(crate) fn spelling(&self) -> String {
        match self.short {
            Some(letter) => format!("-{letter}, --{}", self.name),
            None => format!("--{}", self.name),
        }
    }

    /// Returns the value's placeholder (the word in backticks, or else the type) and the help
    /// without backticks.
    pub(crate) fn placeholder(&self) -> (&'static str, String) {
        let mut parts = self.help.splitn(3, '`');
        if let (Some(before), Some(name), Some(after)) = (parts.next(), parts.next(), parts.next())
        {
            return (name, format!("{before}{name}{after}"));
        }
        let kind = match self.default {
            DefaultValue::Bool(_) => "",
            DefaultValue::Int(_) => "int",
            DefaultValue::Uint(_) => "uint",
            DefaultValue::Uint32(_) => "uint32",
            DefaultValue::Text(_) => "string",
            DefaultValue::List(_) => "strings",
            DefaultValue::Duration(_) => "duration",
        };
        (kind, self.help.to_owned())
    }

    pub(crate) fn value(&self) -> Value {
        match self.default {
            DefaultValue::Bool(on) => Value::Bool(on),
            DefaultValue::Int(number) => Value::Int(number),
            DefaultValue::Uint(number) => Value::Uint(number),
            DefaultValue::Uint32(number) => Value::Uint(number.into()),
            DefaultValue::Text(text) => Value::Text(text.into()),
            DefaultValue::List(items) => {
                Value::List(items.iter().map(|&item| item.to_owned()).collect())
            }
            DefaultValue::Duration(duration) => {
                Value::Duration(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
            }
        }
    }
}

/// Formats a default for the help. The zero value of a type prints nothing.
impl fmt::Display for DefaultValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(false)
            | Self::Int(0)
            | Self::Uint(0)
            | Self::Uint32(0)
            | Self::Text("")
            | Self::List([])
            | Self::Duration(Duration::ZERO) => Ok(()),
            Self::Bool(on) => write!(f, "{on}"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Uint(number) => write!(f, "{number}"),
            Self::Uint32(number) => write!(f, "{number}"),
            Self::Text(text) => f.write_str(&quote(text)),
            Self::List(items) => write!(f, "[{}]", items.join(",")),
            Self::Duration(duration) => GoDuration(*duration).fmt(f),
        }
    }
}
