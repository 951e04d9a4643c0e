//! Tests of the client library, third-party clients and the proxies.

mod client;
mod go_clients;
mod http_tools;
mod java_jetcd;
mod k8sish;
mod node_etcd3;
mod patroni;
mod proxy;
mod python_etcd3;
mod python_etcd3gw;
mod rust_etcd_client;
