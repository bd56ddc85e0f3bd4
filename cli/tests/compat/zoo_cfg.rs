//! Lets the nodes of a [`TestEnsemble`] run from `zoo.cfg`. The node with the index 0 is
//! `server.1`. Recorded data depends on the ports here, so they must not change.

use crate::releases::DAY_MILLIS;
use crate::support::{Port, TestEnsemble, TestNode};
use serde_json::{Value, json};
use std::fs;

pub(crate) const SUPER_LOGIN: &str = "super:test";
const SUPER_DIGEST: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

impl TestEnsemble {
    /// Gives each node a `zoo.cfg` that lists the first `count` servers, for its next start.
    pub(crate) fn write_zoo_cfg(&mut self, count: usize) {
        let line = |node: usize| {
            let election_port = self[node].addresses.port(Port::Election);
            format!("server.{}={}:{election_port}\n", node + 1, self[node].addr(Port::Message))
        };
        let lines: String = (0..count).map(line).collect();
        let first_port = self[0].addresses.port(Port::Request);
        for (index, node) in (0..).zip(self.nodes_mut()) {
            let client_addr = node.addr(Port::ZooKeeper);
            let (host, client_port) = client_addr.split_once(':').expect("a host and a port");
            // Loopback addresses count as one host, whose servers get different native ports.
            node.endpoint = format!("{host}:{}", first_port + 10 * index);
            let text = format!(
                "dataDir={}\nclientPortAddress={host}\nclientPort={client_port}\n\
                 admin.enableServer=false\nextendedTypesEnabled=true\n\
                 maxSessionTimeout={DAY_MILLIS}\n\
                 DigestAuthenticationProvider.superDigest={SUPER_DIGEST}\n\
                 zabkeeper.settings=settings.json\nzabkeeper.requestPort={first_port}\n{lines}",
                node.data_dir().display(),
            );
            node.write("zoo.cfg", &text);
            node.write_settings(json!({}));
            node.config_file = node.path("zoo.cfg").display().to_string();
        }
    }

    /// Creates the `dataDir` of a server, if it is missing, and its file `myid`.
    pub(crate) fn write_myid(&self, node: usize) {
        let dir = self[node].data_dir();
        fs::create_dir_all(&dir).expect("a directory");
        fs::write(dir.join("myid"), format!("{}\n", node + 1)).expect("it is written");
    }

    /// Checks that `member list` shows only these voters, each with the name and the address of the
    /// server that has this index.
    #[track_caller]
    pub(crate) fn assert_voters(&self, expected: &[(&str, usize)]) {
        let list = &self.json(&["member", "list"])[0];
        let members = list["members"].as_array().expect("members").iter();
        let actual: Vec<_> = members
            .map(|member| json!(["node", "role", "server", "request"].map(|name| &member[name])))
            .collect();
        let describe = |(id, node): &(&str, usize)| {
            json!([id, "voter", format!("server.{}", node + 1), self.endpoint(*node)])
        };
        assert_eq!(actual, expected.iter().map(describe).collect::<Vec<_>>());
    }
}

impl TestNode {
    pub(crate) fn append_to_zoo_cfg(&self, lines: &str) {
        let text = fs::read_to_string(&self.config_file).expect("zoo.cfg");
        self.write("zoo.cfg", &format!("{text}{lines}\n"));
    }

    /// Replaces the file of `zabkeeper.settings` with these fields, and those that all tests need.
    pub(crate) fn write_settings(&self, mut settings: Value) {
        settings["AdminAddr"] = self.admin_addr.as_str().into();
        settings["Limits"] = json!({"FreeBytes": 0});
        settings["Timeouts"] = json!({"SyncMs": 10_000, "InitMs": 10_000, "DiskMs": 30_000});
        self.write("settings.json", &settings.to_string());
    }
}
