//! Tests of nodes that run inside the test process, with real sockets and disks.

mod bad_input;
mod certs;
mod clients;
mod ensemble;
mod example;
mod options;
mod support;
mod tls;
mod zookeeper;
mod zookeeper_client;
mod zookeeper_load;
