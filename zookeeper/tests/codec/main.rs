//! Tests of the codec through its public API. They are compiled into one binary, because linking
//! takes a long time.

mod acls;
mod connection;
mod framing;
mod large_packets;
mod logins;
mod multi;
mod paths;
mod properties;
mod replies;
mod sasl;
