//! Tests of the manual, the packages, the profiles and the test harness itself.

mod guard;
mod layers;
mod manual;
mod package;
mod profiles;
mod runner;
