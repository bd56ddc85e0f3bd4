//! Turns the samples of several nodes into the rows of `top`.

use clap::ValueEnum;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use zabkeeper_server::formats::top::{ClientLoad, LoadSample, OTHER, RequestCounts};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Grouping {
    /// A row for each connection
    Client,
    /// A row for each IP address, summed over the nodes
    Address,
    /// A row for each prefix of keys, summed over the nodes
    Prefix,
}

/// Requests and bytes are per second, because the samples differ in length.
#[derive(Debug, Default)]
pub(super) struct Row<'a> {
    pub(super) name: String,
    /// The node and the client, unless the row is a sum.
    pub(super) source: Option<(&'a str, &'a ClientLoad)>,
    pub(super) connections: u64,
    pub(super) watches: u64,
    pub(super) reads: f64,
    pub(super) writes: f64,
    pub(super) bytes_in: f64,
    pub(super) bytes_out: f64,
    /// The requests of a client by prefix, or those of a prefix by client.
    breakdown: BTreeMap<String, f64>,
}

impl Row<'_> {
    /// The busiest prefix of a client, or the busiest client of a prefix.
    pub(super) fn busiest(&self) -> Option<&str> {
        self.breakdown.iter().max_by(|a, b| a.1.total_cmp(b.1)).map(|(name, _)| name.as_str())
    }

    fn add_client(&mut self, client: &ClientLoad, seconds: f64) {
        self.connections = self.connections.saturating_add(client.connections);
        self.watches = self.watches.saturating_add(client.watches);
        self.bytes_in += client.bytes_in as f64 / seconds;
        self.bytes_out += client.bytes_out as f64 / seconds;
        self.add_requests(client.requests, seconds);
        for (prefix, requests) in &client.prefixes {
            self.add_to_breakdown(prefix.clone(), *requests, seconds);
        }
    }

    fn add_requests(&mut self, requests: RequestCounts, seconds: f64) {
        self.reads += requests.reads as f64 / seconds;
        self.writes += requests.writes as f64 / seconds;
    }

    fn add_to_breakdown(&mut self, name: String, requests: RequestCounts, seconds: f64) {
        let count = requests.reads as f64 + requests.writes as f64;
        *self.breakdown.entry(name).or_default() += count / seconds;
    }
}

/// The rows with the most requests come first, and among equals those with the most watches.
pub(super) fn rank(samples: &[LoadSample], grouping: Grouping) -> Vec<Row<'_>> {
    let mut rows = Vec::new();
    let mut sums = BTreeMap::<String, Row<'_>>::new();
    for sample in samples {
        let seconds = sample.duration_ms.max(1) as f64 / 1000.0;
        for client in &sample.clients {
            match grouping {
                Grouping::Client => {
                    let source = Some((sample.node.as_str(), client));
                    let mut row = Row { name: client_name(client), source, ..Row::default() };
                    row.add_client(client, seconds);
                    rows.push(row);
                }
                Grouping::Address => {
                    sums.entry(address_name(client)).or_default().add_client(client, seconds);
                }
                Grouping::Prefix => {
                    for (prefix, requests) in &client.prefixes {
                        let row = sums.entry(prefix.clone()).or_default();
                        row.add_requests(*requests, seconds);
                        row.add_to_breakdown(client_name(client), *requests, seconds);
                    }
                }
            }
        }
    }
    rows.extend(sums.into_iter().map(|(name, row)| Row { name, ..row }));
    rows.sort_by(|a, b| {
        let by_requests = (b.reads + b.writes).total_cmp(&(a.reads + a.writes));
        by_requests.then(b.watches.cmp(&a.watches)).then(b.bytes_out.total_cmp(&a.bytes_out))
    });
    rows
}

fn address_name(client: &ClientLoad) -> String {
    client.address.map_or_else(|| OTHER.to_owned(), |address| address.to_string())
}

fn client_name(client: &ClientLoad) -> String {
    match client.address.zip(client.port) {
        Some(address) => SocketAddr::from(address).to_string(),
        None => address_name(client),
    }
}
