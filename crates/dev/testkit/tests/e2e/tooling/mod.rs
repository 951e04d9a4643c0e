//! Tests of the manual, the demo, the packages, the profiles and the test harness itself.

mod attribution;
mod demo;
mod guard;
pub(crate) mod manual;
mod package;
mod profiles;
mod runner;
mod tool_memory;
