//! Generator for manual pages, shell completions and the reference tables in `docs/reference`.
//!
//! The inputs are the tables that the binaries parse their command lines with: `config::flags` for
//! `etcd`, and the command trees of `etcdctl` and `etcdutl`. The metrics come from a member's
//! registry. `just manual DIR` writes the files, and a test checks that the committed pages are
//! current. What only repeats `--help` or describes etcd's metrics is not committed, and `just site`
//! adds it to the site.
//!
//! Architecture invariant: descriptions and defaults come from those tables and are not repeated here.

mod command;
mod completion;
mod document;
mod markdown;
mod metric_reference;
mod tool_reference;
mod tools;

pub use command::{command, page};
pub use completion::completion;
pub use document::{generated_sections, replace_section, site_sections};
pub use tool_reference::flags_by_command;
pub use tools::tools;
