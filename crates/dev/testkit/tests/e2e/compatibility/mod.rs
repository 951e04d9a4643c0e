//! Tests that give Stele and etcd the same input and require equal results.

mod auth_tokens;
mod auto_compaction;
mod bad_input;
mod containers;
mod differences;
mod differential_auth;
mod differential_etcdctl;
mod differential_gateway;
mod differential_grpc;
mod differential_kubernetes;
mod differential_lock;
mod differential_quota;
mod discovery;
mod extreme_values;
mod golden_etcdctl;
mod h2spec;
mod health;
mod keepalive;
mod limits;
mod logs;
mod metrics;
mod odd_clients;
mod overload;
mod signals;
mod tls;
mod tracing;
