//! Tests of the manual, the demo, the packages, the profiles and the test harness itself.

mod demo;
mod guard;
mod layers;
mod manual;
mod package;
mod profiles;
mod runner;
