//! Tests of the gRPC services and HTTP endpoints over real sockets, against a fake member.

mod calls;
mod endpoints;
mod fake;
mod raw;
mod renewals;
mod streams;
mod watching;
