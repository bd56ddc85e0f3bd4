//! Output of `zabkeeper dev`: text for people, or one JSON object per line.

use super::chaos::{Chaos, FiredFault};
use crate::certs_dir::CertsDir;
use crate::local_ensemble::child::NodeProcess;
use crate::local_ensemble::layout::{EnsembleLayout, NodeSpec};
use crate::local_ensemble::tls::TlsDirs;
use crate::nonblocking_writer::NonblockingWriter;
use crate::output::{OutputFormat, escape_for_terminal, escape_json, pluralize, shell_quote};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::io;
use std::path::Path;
use std::time::Duration;
use zabkeeper_runtime_mio::certs::CA_FILE;
use zabkeeper_runtime_mio::config::AdminConfig;

/// Time limit for writing the remaining output before the process ends.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// Example address for an additional node. On most machines, no other program uses it.
const EXAMPLE_NODE_ADDR: &str = "127.0.0.4:5003";
const JAVA_TLS_OPTIONS: &str = "-Dzookeeper.client.secure=true \
    -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty \
    -Dzookeeper.ssl.keyStore.location=client.pem -Dzookeeper.ssl.trustStore.location=ca.crt \
    -Dzookeeper.ssl.trustStore.type=PEM";

/// Writes events to stdout. Never blocks, even if nobody reads the output.
#[derive(Debug)]
pub(super) struct DevOutput {
    format: OutputFormat,
    stdout: NonblockingWriter,
}

impl DevOutput {
    pub(super) fn new(format: OutputFormat) -> io::Result<Self> {
        Ok(Self { format, stdout: NonblockingWriter::new("out", io::stdout())? })
    }

    /// Prints `text`, but only in the text format.
    pub(super) fn print_text(&self, text: &str) {
        if self.format == OutputFormat::Text {
            self.write_line(&escape_for_terminal(text.as_bytes()));
        }
    }

    fn print_json(&self, event: &Value) {
        if self.format == OutputFormat::Json {
            self.write_line(&escape_json(event));
        }
    }

    fn write_line(&self, text: &str) {
        self.stdout.write_lines(format!("{text}\n").as_bytes());
    }

    /// Reports that all processes were started.
    pub(super) fn report_started(&self, layout: &EnsembleLayout, nodes: &[NodeProcess]) {
        let retention = match layout.temp_dir {
            Some(_) => "removed at the end; keep it with --data-dir DIR",
            None => "kept",
        };
        self.print_text(&format!(
            "Zabkeeper: {} on this machine.\nData, configuration and logs: {} ({retention})\n",
            pluralize(nodes.len(), "node"),
            layout.dir.display()
        ));
        // With `--chaos`, only the layout has the ZooKeeper addresses that clients should use.
        for (node, spec) in nodes.iter().zip(&layout.specs) {
            self.print_text(&format!(
                "  {}  pid {:<8} clients {:<16} ZooKeeper {:<16} log {}",
                node.spec.name,
                node.pid,
                node.spec.endpoint,
                spec.zookeeper_addr,
                node.spec.log_file.display()
            ));
        }
        self.print_text("\nWaiting for the first write to be on the disks of a majority ...");
    }

    /// Reports the first successful write.
    pub(super) fn report_ready(
        &self,
        layout: &EnsembleLayout,
        nodes: &[NodeProcess],
        leader: &str,
        elapsed: Duration,
        chaos: Option<&Chaos>,
    ) {
        let leader_name = nodes.iter().find(|node| node.spec.endpoint == leader);
        let leader_name = leader_name.map(|node| node.spec.name.as_str());
        let node_objects: Vec<_> = nodes
            .iter()
            .zip(&layout.specs)
            .map(|(node, spec)| {
                json!({
                    "node": node.spec.name,
                    "pid": node.pid,
                    "endpoint": node.spec.endpoint,
                    "zookeeper": (!spec.has_tls).then_some(&spec.zookeeper_addr),
                    "zookeeper_tls": spec.has_tls.then_some(&spec.zookeeper_addr),
                    "admin": admin_url(layout, &node.spec),
                    "config": path_text(&node.spec.config_file),
                    "log": path_text(&node.spec.log_file),
                })
            })
            .collect();
        let mut event = json!({
            "event": "ready",
            "endpoints": layout.endpoints(),
            "zookeeper": layout.tls_dirs.is_none().then(|| layout.zookeeper_hosts()),
            "zookeeper_tls": layout.tls_dirs.is_some().then(|| layout.zookeeper_hosts()),
            "data_dir": path_text(&layout.dir),
            "leader": leader_name,
            "nodes": node_objects,
        });
        if let Some(dirs) = &layout.tls_dirs {
            event["tls"] = path_text(&dirs.admin).into();
        }
        if let Some(chaos) = chaos {
            event["chaos"] = json!({"control": chaos.control_url, "seed": chaos.seed});
        }
        self.print_json(&event);
        self.print_text(&format!(
            "A write works after {:.1} s{}.",
            elapsed.as_secs_f64(),
            leader_name.map(|name| format!("; {name} leads")).unwrap_or_default()
        ));
        self.print_next_steps(layout);
        if let Some(Chaos { control_url, seed, .. }) = chaos {
            let mode = seed.map_or(" on request".to_owned(), |seed| format!(", seed {seed}"));
            self.print_text(&format!("\nInjecting faults{mode}. Control: {control_url}"));
        }
        self.print_text("\nCtrl-C stops all nodes.");
    }

    fn print_next_steps(&self, layout: &EnsembleLayout) {
        self.print_text("\nTry in another terminal:");
        if let Some(dirs) = &layout.tls_dirs {
            self.print_text(&format!("  export ZABKEEPER_TLS={}", quoted_path(&dirs.admin)));
        }
        let program = program_name();
        let endpoints = layout.endpoints();
        let options = format!("--endpoints {endpoints}");
        for command in ["set answer 42", "get answer", "status", "client"] {
            self.print_text(&format!("  {program} {command} {options}"));
        }
        if let Some(spec) = layout.specs.first() {
            let config = quoted_path(&spec.config_file);
            self.print_text(&format!("  {program} history answer --values --config {config}"));
            self.print_text(&format!(
                "\nFor all commands without options, including history and undelete:\n  export \
                 ZABKEEPER_CONFIG={config}"
            ));
        }
        if !layout.uses_default_ports() {
            self.print_text(&format!(
                "\nThese nodes do not use the default ports. For commands without --endpoints, first \
                 run:\n  export ZABKEEPER_ENDPOINTS={endpoints}"
            ));
        }
        self.print_curl_steps(layout);
        let hosts = layout.zookeeper_hosts();
        self.print_text(&format!("\nConnect string for ZooKeeper's clients:\n  {hosts}"));
        if let Some(dirs) = &layout.tls_dirs {
            self.print_zookeeper_tls_steps(&hosts, &dirs.admin);
        }
        let node_tls =
            layout.tls_dirs.as_ref().map(|it| format!(" --tls {}", quoted_path(&it.node)));
        self.print_text(&format!(
            "\nAdd another node:\n  {program} server --join {endpoints} --address {EXAMPLE_NODE_ADDR} --data-dir new-node{}\n  \
             {program} member add {EXAMPLE_NODE_ADDR} {options}",
            node_tls.unwrap_or_default()
        ));
        if let Some(dirs) = &layout.tls_dirs {
            self.print_tls_steps(layout, dirs);
        } else if let Some(spec) = layout.specs.first() {
            self.print_text(&format!("\nSee all nodes in a browser: {}", admin_url(layout, spec)));
        }
    }

    fn print_curl_steps(&self, layout: &EnsembleLayout) {
        let Some(spec) = layout.specs.first() else { return };
        // A directory of an earlier release lacks the setting.
        if !matches!(AdminConfig::load(&spec.config_file), Ok(Some(config)) if config.has_key_api) {
            return self.print_text(&format!(
                "\nFor keys over HTTP, add \"AdminKeyApi\": true to {} and the other nodes' files.",
                spec.config_file.display()
            ));
        }
        let tls_options = layout.tls_dirs.as_ref().map(|dirs| {
            let file = |name| quoted_path(&dirs.admin.join(name));
            let (certificate, key) = (file("client.crt"), file("client.key"));
            format!(" --cacert {} --cert {certificate} --key {key}", file(CA_FILE))
        });
        let curl = format!("curl{}", tls_options.unwrap_or_default());
        let url = format!("{}v1/kv/answer", admin_url(layout, spec));
        self.print_text(&format!("\nOr over HTTP:\n  {curl} -X PUT -d 42 {url}\n  {curl} {url}"));
    }

    fn print_zookeeper_tls_steps(&self, hosts: &str, client_dir: &Path) {
        self.print_text(&format!(
            "They need TLS and a certificate. With kazoo, and with ZooKeeper's own shell:\n  \
             cd {}\n  \
             KazooClient('{hosts}', use_ssl=True, ca='ca.crt', certfile='client.crt', \
             keyfile='client.key')\n  \
             cat client.key client.crt > client.pem\n  \
             CLIENT_JVMFLAGS='{JAVA_TLS_OPTIONS}' zkCli.sh -server {hosts}",
            quoted_path(client_dir)
        ));
    }

    fn print_tls_steps(&self, layout: &EnsembleLayout, dirs: &TlsDirs) {
        self.print_text(&format!(
            "\nZABKEEPER_TLS makes you admin. The CA is in {}. Issue another certificate:\n  \
             {} certs client alice --dir {}",
            CertsDir::new(&layout.dir).authority_dir().display(),
            program_name(),
            quoted_path(&layout.dir)
        ));
        if let Some(spec) = layout.specs.first() {
            self.print_text(&format!(
                "\nSee all nodes in a browser, with a token from `{} user add NAME`: {}\n\
                 The browser must trust {}.",
                program_name(),
                admin_url(layout, spec),
                dirs.admin.join(CA_FILE).display()
            ));
        }
    }

    /// Reports a node that ended. If `can_restart` is true, also prints the command that starts it
    /// again.
    pub(super) fn report_exited(&self, node: &NodeProcess, description: &str, can_restart: bool) {
        let spec = &node.spec;
        let tail = node.log_tail();
        self.print_json(
            &json!({"event": "ended", "node": spec.name, "how": description, "log_tail": tail}),
        );
        self.print_text(&format!(
            "{} (pid {}) ended: {description}. The end of {}:",
            spec.name,
            node.pid,
            spec.log_file.display()
        ));
        for line in tail {
            self.print_text(&format!("  | {line}"));
        }
        if !can_restart {
            return;
        }
        self.print_text(&format!(
            "Start it again with:\n  {} server --config {} --data-dir {} --admin-addr {} {} {}",
            program_name(),
            quoted_path(&spec.config_file),
            quoted_path(&spec.data_dir),
            spec.admin_addr,
            spec.zookeeper_option(),
            spec.zookeeper_addr
        ));
    }

    pub(super) fn report_fault(&self, fault: &FiredFault) {
        let mut event = fault.to_json();
        event["event"] = "fault".into();
        self.print_json(&event);
        self.print_text(&fault.to_string());
    }

    pub(super) fn report_restarted(&self, node: &NodeProcess) {
        let (name, pid) = (&node.spec.name, node.pid);
        self.print_json(&json!({"event": "restarted", "node": name, "pid": pid}));
        self.print_text(&format!("{name} runs again, with pid {pid}."));
    }

    /// Reports a node that stopped because it was asked to.
    pub(super) fn report_stopped(&self, node: &NodeProcess, description: &str) {
        let name = &node.spec.name;
        self.print_json(&json!({"event": "stopped", "node": name, "how": description}));
        self.print_text(&format!("{name} stopped: {description}."));
    }
}

/// Converts a path to text. Bytes that are not UTF-8 are replaced.
fn path_text(path: &Path) -> Cow<'_, str> {
    path.to_string_lossy()
}

/// The name with which this program was called, for commands that users can copy.
fn program_name() -> String {
    let name = std::env::args_os().next().filter(|name| !name.is_empty());
    shell_quote(&name.unwrap_or_else(|| "zabkeeper".into()).to_string_lossy())
}

fn quoted_path(path: &Path) -> String {
    shell_quote(&path_text(path))
}

fn admin_url(layout: &EnsembleLayout, spec: &NodeSpec) -> String {
    let scheme = if layout.tls_dirs.is_some() { "https" } else { "http" };
    format!("{scheme}://{}/", spec.admin_addr)
}

impl Drop for DevOutput {
    fn drop(&mut self) {
        self.stdout.flush(FINAL_FLUSH_TIMEOUT);
    }
}
